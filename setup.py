"""Build rqfast._core. All other settings are in pyproject.toml."""

import gzip
import hashlib
import os
import shutil
import sys
import tarfile
from glob import glob
from importlib.metadata import version
from io import BytesIO
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.sdist import sdist

# RQFAST_TRACE=1 makes a slow build with line coverage. A change of this variable does not trigger a rebuild, so
# remove src/_core.c and build/ first, or run `make clean`.
TRACE = os.environ.get("RQFAST_TRACE", "") not in ("", "0")
# RQFAST_SANITIZE=1 builds with the address and undefined-behaviour sanitizers (gcc or clang).
SANITIZE = os.environ.get("RQFAST_SANITIZE", "") not in ("", "0")
# RQFAST_BUILDS names a folder that keeps each build of the core. The Makefile sets it.
BUILDS = os.environ.get("RQFAST_BUILDS", "")

directives = {
    "language_level": 3,
    "embedsignature": True,
    "auto_pickle": False,
}
macros: list[tuple[str, str | None]] = []
compile_args: list[str] = []
link_args: list[str] = []

if TRACE:
    directives["linetrace"] = True
    # Without the last macro, Python reports no lines of the .pyx.
    macros = [("CYTHON_TRACE", "1"), ("CYTHON_TRACE_NOGIL", "1"), ("CYTHON_USE_SYS_MONITORING", "0")]
if sys.platform != "win32":
    # An -O in CFLAGS wins.
    level = [] if "-O" in os.environ.get("CFLAGS", "") else ["-O2"]
    compile_args = ["-O0"] if TRACE else [*level, "-g0"]

if SANITIZE:
    link_args = ["-fsanitize=address,undefined"]
    compile_args = [*link_args, "-fno-sanitize-recover=undefined", "-fno-omit-frame-pointer", "-g", "-O1"]

core = Extension(
    "rqfast._core",
    ["src/_core.pyx"],
    depends=sorted(glob("src/core/**/*.pxi", recursive=True)),
    define_macros=macros,
    extra_compile_args=compile_args,
    extra_link_args=link_args,
)
# setuptools uses Cython's build_ext, which reads this attribute.
core.cython_directives = directives


class KeptBuild(build_ext):
    """A build that compiles the core only if RQFAST_BUILDS lacks one from the same source, tools and flags."""

    def build_extension(self, extension: Extension) -> None:
        # Coverage reads src/_core.c, which only a real build writes.
        if not BUILDS or TRACE:
            super().build_extension(extension)
            return
        built = Path(self.get_ext_fullpath(extension.name))
        kept = Path(BUILDS, self.fingerprint(extension), built.name)
        # A new file leaves running programs alone, and no build with other flags can pass for a current one.
        built.unlink(missing_ok=True)
        if kept.exists():
            built.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(kept, built)
            return
        Path("src/_core.c").unlink(missing_ok=True)
        super().build_extension(extension)
        kept.parent.mkdir(parents=True, exist_ok=True)
        # Another build may look for this file at any moment, and must not find half of it.
        os.replace(shutil.copy(built, f"{kept}.{os.getpid()}"), kept)

    def fingerprint(self, extension: Extension) -> str:
        sources = [(name, Path(name).read_bytes()) for name in [*extension.sources, *extension.depends]]
        commands = [getattr(self.compiler, name, None) for name in ("compiler_so", "linker_so")]
        inputs = sources, commands, sys.version, version("Cython"), directives, macros, compile_args, link_args
        return hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]


class ReproducibleSdist(sdist):
    """An sdist that is reproducible if SOURCE_DATE_EPOCH is set, as wheels are. setuptools alone would record the
    owner and the checkout time of each file."""

    def make_archive(self, *args, **options):
        name = super().make_archive(*args, **options)
        if epoch := os.environ.get("SOURCE_DATE_EPOCH"):
            normalise(Path(name), int(epoch))
        return name


def normalise(archive: Path, epoch: int) -> None:
    tar = BytesIO()
    with tarfile.open(archive) as old, tarfile.open(fileobj=tar, mode="w", format=tarfile.PAX_FORMAT) as new:
        for member in sorted(old.getmembers(), key=lambda member: member.name):
            member.mtime, member.pax_headers = epoch, {}
            member.uid = member.gid = 0
            member.uname = member.gname = ""
            member.mode = 0o755 if member.isdir() or member.mode & 0o100 else 0o644
            new.addfile(member, old.extractfile(member) if member.isfile() else None)
    with archive.open("wb") as file, gzip.GzipFile("", "wb", mtime=epoch, fileobj=file) as packed:
        packed.write(tar.getvalue())


setup(ext_modules=[core], cmdclass={"build_ext": KeptBuild, "sdist": ReproducibleSdist})
