"""Adds rqfast's data files, and the modules that it imports by name or from its compiled core."""

from rqfast.adapters._pyinstaller import data_files, modules_of

datas: list[tuple[str, str]] = data_files()
hiddenimports: list[str] = [
    # The imports of the core.
    "array", "binascii", "bisect", "compression.zstd", "copy", "dataclasses", "enum", "json", "orjson",
    "rqfast.errors", "rqfast.interrupts",
    "rqfast.encoding.json_forms", "rqfast.encoding.model_checks", "rqfast.encoding.model_json",
    "rqfast.encoding.object_fields", "rqfast.encoding.refusals",
    *modules_of("tables"),
    *modules_of("worker"),
]  # fmt: skip
