"""Reads the journal that a stopped node has left, independently of the broker's code. The format is in `engine/journal/frame`."""
import contextlib
import struct
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from crc32c import crc32c
from rig.cluster import launch

ALIGN, HEAD, ENTRY_HEAD, WINDOW = 4096, 40, 25, 256 << 10
# The kind of an entry.
COMPRESSED = 2


@dataclass(frozen=True)
class Frame:
    path: Path
    position: int
    sequence: int
    content: bytes
    # The kind of each entry.
    kinds: tuple[int, ...]
    entries_end: int

    def end(self) -> int:
        return self.position + -(-len(self.content) // ALIGN) * ALIGN


def frame_at(path: Path, data: bytes, position: int) -> Frame | None:
    """None unless a whole frame begins there."""
    if data[position : position + 4] != b"MJ01":
        return None
    checksum, length, entries, sequence = struct.unpack_from(">IIIQ", data, position + 4)
    content = data[position : position + length]
    if length < HEAD or crc32c(content[8:]) != checksum:
        return None
    kinds, end = [], HEAD
    for _ in range(entries):
        kinds.append(content[end])
        end += ENTRY_HEAD + struct.unpack_from(">I", content, end + ENTRY_HEAD - 4)[0]
    return Frame(path, position, sequence, content, tuple(kinds), end)


def consecutive_frames(path: Path) -> list[Frame]:
    data = path.read_bytes()
    frames: list[Frame] = []
    while frame := frame_at(path, data, frames[-1].end() if frames else 0):
        if frames and frame.sequence != frames[-1].sequence + 1:
            break
        frames.append(frame)
    return frames


def files(directory: Path) -> list[Path]:
    return sorted(directory.glob("milena-journal.[0-9]*"))


def overtakers(directory: Path) -> list[Frame]:
    """The whole frames that lie beyond the missing successor of the newest consecutive frame."""
    ends = [frames[-1] for frames in map(consecutive_frames, files(directory)) if frames]
    if not ends:
        return []
    last = max(ends, key=lambda frame: frame.sequence)
    data = last.path.read_bytes()
    found = (frame_at(last.path, data, position) for position in range(last.end() + ALIGN, last.end() + WINDOW, ALIGN))
    return [frame for frame in found if frame and frame.sequence > last.sequence + 1]


def overwrite(frame: Frame, content: bytes) -> None:
    with frame.path.open("r+b") as file:
        file.seek(frame.position)
        file.write(content)


@contextlib.contextmanager
def without_overlap(frames: list[Frame]) -> Iterator[None]:
    """Sets the overlap field of `frames` to zero for the duration."""
    for frame in frames:
        checked = frame.content[8 : frame.entries_end] + b"\0"
        overwrite(frame, frame.content[:4] + struct.pack(">I", crc32c(checked)) + checked)
    yield
    for frame in frames:
        overwrite(frame, frame.content)


def keep_sample(name: str, directory: Path, acknowledged: list[int]) -> None:
    """Adds the directory, and the number of acknowledged records of each partition, to the samples of stored formats."""
    sample = launch.REPOSITORY / "crates/broker/tests/golden/formats/journal" / name
    sample.parent.mkdir(exist_ok=True)
    names = sorted(str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file() and "reserve" not in path.name)
    subprocess.run(["tar", "--format=ustar", "--zstd", "--create", f"--file={sample}.tar.zst", *names], cwd=directory, check=True)
    Path(f"{sample}.txt").write_text(" ".join(map(str, acknowledged)) + "\n")
