"""Builds and runs the image with Podman. Its store is private to one run, and nothing is pulled.

The base image is a Debian tree from debootstrap. Builds use the host's network for Debian's packages; containers run in the test's own.
"""
import contextlib
import itertools
import os
import resource
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from installs import run
from rig.cluster.launch import REPOSITORY, packages
from rig.cluster.support import check, wait_for

BASE = "docker.io/library/debian:bookworm-slim"
IMAGE = "docker.io/library/milena:latest"
SYSTEMD_IMAGE = "localhost/systemd"
DEBIAN = {
    "podman": ["podman"],
    "runc": ["runc"],
    "/usr/lib/podman/netavark": ["netavark"],
    "/usr/lib/podman/aardvark-dns": ["aardvark-dns"],
    "/usr/sbin/iptables": ["iptables"],
    "/usr/sbin/debootstrap": ["debootstrap"],
}
# Podman's default limits may be above those of the machine.
ULIMITS = {"nofile": min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 19000), "nproc": 4096}
NUMBERS = itertools.count()


def base_archive() -> Path:
    archive = packages.CACHE / "bookworm-minbase.tar"
    if not archive.exists():
        packages.CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=packages.CACHE) as directory:
            tree, new = Path(directory, "tree"), Path(directory, "archive")
            subprocess.run(["/usr/sbin/debootstrap", "--variant=minbase", "bookworm", tree], check=True, stdout=subprocess.DEVNULL)
            run("tar", "--create", "--file", new, "--exclude=*.deb", "--exclude=./var/lib/apt/lists/*_*", "--directory", tree, ".")
            new.rename(archive)
    return archive


def configure(work: Path) -> None:
    """Points every later call of Podman at a store in `work`."""
    for command, names in DEBIAN.items():
        packages.install(command, *names)
    ulimits = ", ".join(f'"{name}={limit}:{limit}"' for name, limit in ULIMITS.items())
    (work / "containers.conf").write_text(
        f'[containers]\ndefault_ulimits=[{ulimits}]\n[network]\nnetwork_config_dir="{work}/networks"\n[engine]\ntmp_dir="{work}/libpod"\n'
        'cgroup_manager="cgroupfs"\nruntime="runc"\npull_policy="never"\nevents_logger="file"\n'
    )
    (work / "storage.conf").write_text(f'[storage]\ndriver="overlay"\ngraphroot="{work}/store"\nrunroot="{work}/run"\n')
    os.environ.update(CONTAINERS_CONF=str(work / "containers.conf"), CONTAINERS_STORAGE_CONF=str(work / "storage.conf"))


def build(work: Path, milena: Path, with_systemd: bool) -> None:
    run("podman", "import", base_archive(), BASE)
    (work / "binary").mkdir()
    run("strip", "-o", work / "binary/milena", milena)
    command = ["podman", "build", "--format=docker", "--network=host", "--pull-never"]
    command += [f"--ulimit={name}={limit}:{limit}" for name, limit in ULIMITS.items()]
    run(*command, f"--build-context=binary={work / 'binary'}", "--tag", IMAGE, REPOSITORY)
    if with_systemd:
        (work / "systemd").mkdir()
        recipe = f"FROM {BASE}\nRUN apt-get update && apt-get install --yes --no-install-recommends systemd dbus procps\n"
        (work / "systemd/Dockerfile").write_text(recipe)
        run(*command, "--tag", SYSTEMD_IMAGE, work / "systemd")


class Container:
    """A started container."""

    def __init__(self, name: str) -> None:
        self.name = name

    def log(self) -> str:
        return subprocess.run(["podman", "logs", self.name], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout

    def until(self, text: str) -> str:
        """Waits for `text` in the log, and returns the log."""
        return wait_for(f"{text!r} in the log of {self.name}", lambda: log if text in (log := self.log()) else time.sleep(0.3))

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(["podman", "exec", self.name, *command], capture_output=True, text=True, timeout=120)

    def is_healthy(self) -> bool:
        return subprocess.run(["podman", "healthcheck", "run", self.name], capture_output=True).returncode == 0

    def serving(self) -> "Container":
        self.until("server_ready")
        check(self.is_healthy(), f"{self.name} is ready but not healthy")
        check("is serving" in self.execute("milena", "healthcheck").stdout, "the health check does not find the node")
        return self

    def wait(self) -> int:
        return int(run("podman", "wait", self.name))

    def stop(self) -> int:
        run("podman", "stop", "--time=120", self.name)
        return self.wait()


class Engine(contextlib.ExitStack):
    """Removes all containers and volumes at the end. If a check fails, it first prints the latest logs."""

    def __init__(self, work: Path) -> None:
        super().__init__()
        self.directory = work / f"podman-{next(NUMBERS)}"
        self.directory.mkdir()
        # The same binary as in the image, for the clients outside.
        self.milena = work / "binary/milena"
        self.push(self.clean_up)

    def clean_up(self, failure: object, *_: object) -> None:
        for name in run("podman", "ps", "--last=5", "--format={{.Names}}").split() if failure else []:
            print(f"--- {name}\n{Container(name).log()[-2500:]}")
        run("podman", "rm", "--all", "--force", "--time=0")
        run("podman", "volume", "rm", "--all", "--force")

    def start(self, *command: str, flags: str = "", image: str = IMAGE, **environment: str) -> Container:
        name = f"container-{next(NUMBERS)}"
        variables = [f"--env={variable}={value}" for variable, value in environment.items()]
        run("podman", "run", "--detach", f"--name={name}", *flags.split(), *variables, image, *command)
        return Container(name)

    def volume(self, name: str) -> Path:
        return Path(run("podman", "volume", "inspect", "--format={{.Mountpoint}}", name).strip())

    def file(self, text: str) -> Path:
        path = self.directory / f"file-{next(NUMBERS)}"
        path.write_text(text)
        return path

    @contextlib.contextmanager
    def docker_api(self) -> Iterator[dict[str, str]]:
        """Serves Docker's API, and yields the environment in which Compose and Testcontainers use it."""
        socket = self.directory / "api.sock"
        # The service logs an error for each health check that it cannot schedule without systemd.
        command = ["podman", "system", "service", "--time=0", f"unix://{socket}"]
        with (self.directory / "api.log").open("w") as log, subprocess.Popen(command, stderr=log) as service:
            try:
                wait_for("Podman's API", socket.exists)
                settings = {"TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true"}
                # The test machine may itself be a container, which the libraries would take for one of this engine's.
                settings |= {"TESTCONTAINERS_CONNECTION_MODE": "docker_host", "TESTCONTAINERS_HOST_OVERRIDE": "localhost"}
                yield {**os.environ, **settings, "DOCKER_HOST": f"unix://{socket}"}
            finally:
                service.terminate()


def is_available() -> bool:
    """Whether this process may create the namespaces of a container."""
    probe = ["unshare", "--net", "--mount", "--pid", "--fork", "true"]
    return os.geteuid() == 0 and bool(shutil.which("unshare")) and subprocess.run(probe, capture_output=True).returncode == 0
