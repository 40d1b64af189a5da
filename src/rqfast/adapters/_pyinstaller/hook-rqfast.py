"""Adds rqfast's data files, and the modules that it imports by name or from its compiled core."""

import sys
from importlib.util import find_spec

from rqfast.adapters._pyinstaller import data_files, modules_of

datas: list[tuple[str, str]] = data_files()
hiddenimports: list[str] = [
    # The imports of the core.
    "array", "binascii", "bisect", "copy", "dataclasses", "enum", "json", "orjson",
    "rqfast.errors", "rqfast.interrupts", "rqfast.texts.extras",
    "rqfast.encoding.json_forms", "rqfast.encoding.model_json", "rqfast.encoding.object_fields",
    "rqfast.encoding.refusals",
    # Pickles of the first release name this module.
    "rqfast.model",
    *modules_of("tables"),
    *modules_of("worker"),
]  # fmt: skip
if sys.version_info >= (3, 14):
    hiddenimports.append("compression.zstd")
elif find_spec("backports") and find_spec("backports.zstd"):
    hiddenimports.append("backports.zstd")
