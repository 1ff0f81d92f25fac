"""File systems that can be filled or frozen. They are mounted only in the test's own mount namespace."""
import contextlib
import errno
import subprocess
from collections.abc import Iterator
from pathlib import Path

from rig.cluster import launch
from rig.cluster.support import Skipped


@contextlib.contextmanager
def mounted(path: Path, *source: str | Path) -> Iterator[None]:
    path.mkdir()
    if not (launch.is_isolated() and launch.succeeds("mount", *source, path)):
        raise Skipped("this process may not mount the file system")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def memory_disk(path: Path) -> contextlib.AbstractContextManager[None]:
    return mounted(path, "-t", "tmpfs", "-o", "size=128m", "milena-test")


def ext4_disk(path: Path) -> contextlib.AbstractContextManager[None]:
    image = path.with_suffix(".img")
    if not (launch.succeeds("mkfs.ext4", "-q", image, "256M") and launch.succeeds("fsfreeze", "--version")):
        raise Skipped("mkfs.ext4 or fsfreeze is not available")
    return mounted(path, "-o", "loop", image)


@contextlib.contextmanager
def full(path: Path) -> Iterator[None]:
    assert path.is_mount()
    filler = path / "filler"
    with filler.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(1 << 20))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
    try:
        yield
    finally:
        filler.unlink()


@contextlib.contextmanager
def frozen(path: Path) -> Iterator[None]:
    """Every write blocks uninterruptibly, as on a disk that has stopped responding."""
    assert path.is_mount()
    subprocess.run(["fsfreeze", "--freeze", path], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", path], check=True)
