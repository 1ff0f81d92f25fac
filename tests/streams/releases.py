"""Builds upgrade.rs against each release and against this tree."""
import io
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path

from rig.packages import CACHE
from rig.workspace import ROOT, TARGET, profiles

# The first numbered its repartition topics by their position in the topology.
RELEASES = ["4419ac80", "19791f09", "afcace05", "2602540b", "568e99b6", "4d398ff6", "6c1638bd", "2b7d9a8a", "7a64ce9a", "1b07caf9"]
PROGRAM = ROOT / "tests" / "streams" / "upgrade.rs"
MANIFEST = """
[package]
name = "upgrade-{name}"
edition = "2024"

[[bin]]
name = "upgrade-{name}"
path = "{program}"

[dependencies]
milena-streams = {{ path = "{source}/crates/streams", default-features = false }}
tokio = {{ version = "1", features = ["macros", "rt", "signal"] }}
"""


def released_source(release: str) -> Path:
    """The path is stable, so that Cargo compiles the release only once."""
    source = CACHE / f"source-{release}"
    if not source.exists():
        archive = subprocess.run(["git", "archive", release], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as scratch, tarfile.open(fileobj=io.BytesIO(archive)) as files:
            files.extractall(Path(scratch, "source"))
            Path(scratch, "source").rename(source)
    return source


def build(release: str) -> Path:
    """Returns the program. Each release has its own project, because one lock file cannot have two crates of the same version."""
    source = released_source(release)
    with tempfile.TemporaryDirectory(prefix="milena-upgrade-") as project:
        manifest = Path(project, "Cargo.toml")
        manifest.write_text(MANIFEST.format(name=release, program=PROGRAM, source=source) + f"\n[workspace]\n{profiles()}")
        shutil.copy(ROOT / "Cargo.lock", project)
        subprocess.run(["cargo", "build", "--quiet", "--manifest-path", manifest, "--target-dir", TARGET], cwd=ROOT, check=True)
    return TARGET / "debug" / f"upgrade-{release}"


def build_current() -> Path:
    """It is an example of the library, so it shares the workspace's build."""
    subprocess.run("cargo build --quiet --package milena-streams --package milena-anchor --example upgrade".split(), cwd=ROOT, check=True)
    return TARGET / "debug" / "examples" / "upgrade"
