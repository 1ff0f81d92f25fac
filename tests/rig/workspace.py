"""Lets a Cargo project outside the workspace reuse the dependencies that the workspace has compiled."""
import os
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
# A [profile...] table with its lines.
PROFILE_TABLE = re.compile(r"^\[profile\..*\n(?:(?!\[).*\n)*", re.MULTILINE)


def profiles(name: str = "dev") -> str:
    """The root manifest's tables of one profile. Cargo reuses a compiled crate only with the same profile."""
    tables = PROFILE_TABLE.findall((ROOT / "Cargo.toml").read_text())
    return "".join(table for table in tables if table.startswith(f"[profile.{name}"))
