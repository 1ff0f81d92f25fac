"""SeaweedFS, the S3 server of the tests. It comes from conda-forge."""
from collections.abc import Mapping
from pathlib import Path

from rig import packages

PACKAGE = "seaweedfs=4.18"
# Each needs a port of its own.
PORTS = [f"{service}.port{kind}" for service in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]


def binary() -> Path:
    """The first call installs it."""
    return packages.conda_program(PACKAGE, "weed")


def command(data: Path, identities: Path, ports: Mapping[str, int]) -> list[str]:
    """Runs all of its services in one process on loopback."""
    flags: dict[str, object] = {"dir": data, "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "s3": "true", "s3.config": identities}
    flags |= {"s3.port.iceberg": 0, "filer.localSocket": data / "filer.sock", "s3.localSocket": data / "s3.sock"}
    flags |= {"master.telemetry": "false", "master.volumeSizeLimitMB": 64, "volume.max": 32, "master.electionTimeout": "1s"}
    return [str(binary()), "server", *(f"-{name}={value}" for name, value in {**flags, **ports}.items())]
