"""The sources of the previous release, whose commit `tests/system/cluster/build-release` names."""

import fcntl
import io
import re
import subprocess
import tarfile
import tempfile
from pathlib import Path

from .packages import CACHE
from .workspace import ROOT


def commit() -> str:
    script = (ROOT / "tests/system/cluster/build-release").read_text()
    [found] = re.findall(r"^release=(\w+)", script, re.MULTILINE)
    return str(found)


def version() -> str:
    return str(re.findall(r'^version = "(.+)"', (source() / "Cargo.toml").read_text(), re.MULTILINE)[0])


def source() -> Path:
    """Do not change it. The path is stable, so that Cargo compiles the release only once."""
    directory = CACHE / f"source-{commit()}"
    CACHE.mkdir(parents=True, exist_ok=True)
    # Checks run at once.
    with open(CACHE / "source.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.exists():
            archive = subprocess.run(["git", "archive", commit()], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout
            with tempfile.TemporaryDirectory(dir=CACHE) as scratch, tarfile.open(fileobj=io.BytesIO(archive)) as files:
                files.extractall(Path(scratch, "source"))
                Path(scratch, "source").rename(directory)
    return directory
