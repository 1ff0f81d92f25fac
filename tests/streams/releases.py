"""Builds upgrade.rs against the previous release and against this tree."""
import shutil
import subprocess
import tempfile
from pathlib import Path

from rig import previous_release
from rig.workspace import ROOT, TARGET, profiles

PROGRAM = ROOT / "tests" / "streams" / "upgrade.rs"
MANIFEST = """
[package]
name = "upgrade-released"
edition = "2024"

[[bin]]
name = "upgrade-released"
path = "{program}"

[dependencies]
milena-streams = {{ path = "{source}/crates/streams", default-features = false }}
tokio = {{ version = "1", features = ["macros", "rt", "signal"] }}
"""


def build_released() -> Path:
    """Returns the program. It has its own project, which shares the workspace's compiled dependencies."""
    source = previous_release.source()
    with tempfile.TemporaryDirectory(prefix="milena-upgrade-") as project:
        manifest = Path(project, "Cargo.toml")
        manifest.write_text(MANIFEST.format(program=PROGRAM, source=source) + f"\n[workspace]\n{profiles()}")
        shutil.copy(ROOT / "Cargo.lock", project)
        subprocess.run(["cargo", "build", "--quiet", "--manifest-path", manifest, "--target-dir", TARGET], cwd=ROOT, check=True)
    return TARGET / "debug" / "upgrade-released"


def build_current() -> Path:
    """It is an example of the library, so it shares the workspace's build."""
    subprocess.run("cargo build --quiet --package milena-streams --package milena-anchor --example upgrade".split(), cwd=ROOT, check=True)
    return TARGET / "debug" / "examples" / "upgrade"
