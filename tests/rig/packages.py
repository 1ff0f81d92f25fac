"""What the clients and tools are installed from: Debian's packages, PyPI, and Kafka's jars."""
import contextlib
import fcntl
import hashlib
import os
import pathlib
import platform
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator

COMPAT = pathlib.Path(__file__).resolve().parents[1] / "compat"
CACHE = pathlib.Path(os.environ.get("TEST_CACHE", pathlib.Path.home() / ".cache" / "milena"))
# The Kafka whose tools and newest clients are taken.
JAVA = "4.3.1"
INSTALLER = threading.local()


@contextlib.contextmanager
def installing() -> Iterator[None]:
    """Lets one check install at a time, also as a decorator. `.ci/packages.sh` takes the same lock. Calls may nest."""
    if getattr(INSTALLER, "has_lock", False):
        yield
        return
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "install.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        INSTALLER.has_lock = True
        try:
            yield
        finally:
            INSTALLER.has_lock = False


def install(command, *packages):
    """Makes a command available from Debian's packages."""
    if shutil.which(command):
        return
    print(f"installing {' '.join(packages)}", file=sys.stderr)
    with installing():
        for step in (["update", "-qq"], ["install", "-y", "-qq", "--no-install-recommends", *packages]):
            subprocess.run(["apt-get", *step], check=True, stdout=sys.stderr, env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"})


@installing()
def class_path(package, version, group="org.apache.kafka"):
    """The jars of one package, Kafka's unless told otherwise, and of what it needs."""
    install("mvn", "maven", "openjdk-17-jdk-headless")
    file = CACHE / f"{package}-{version}.classpath"
    if not (file.exists() and all(pathlib.Path(jar).exists() for jar in file.read_text().split(":"))):
        CACHE.mkdir(parents=True, exist_ok=True)
        maven = ["mvn", "-q", "-B", "-f", COMPAT / "java" / "pom.xml", "dependency:build-classpath", f"-Dmdep.outputFile={file}.new"]
        subprocess.run([*maven, f"-Dgroup={group}", f"-Dpackage={package}", f"-Dkafka={version}"], check=True, stdout=sys.stderr)
        pathlib.Path(f"{file}.new").rename(file)
    return file.read_text().strip()


@installing()
def test_jar(package: str, version: str) -> pathlib.Path:
    """The jar with the test classes of one of Kafka's packages, without its dependencies."""
    install("mvn", "maven", "openjdk-17-jdk-headless")
    jar = CACHE / f"{package}-{version}-test.jar"
    if not jar.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as directory:
            maven = ["mvn", "-q", "-B", "-f", str(COMPAT / "java" / "pom.xml"), "dependency:copy", f"-DoutputDirectory={directory}"]
            subprocess.run([*maven, f"-Dartifact=org.apache.kafka:{package}:{version}:jar:test"], check=True, stdout=sys.stderr)
            pathlib.Path(directory, jar.name).rename(jar)
    return jar


@installing()
def conda_program(package: str, program: str) -> pathlib.Path:
    """A program of conda-forge's `package`, which is given as NAME=VERSION. The first call installs it."""
    prefix = CACHE / package.replace("=", "-")
    if not (prefix / "bin" / program).exists():
        if not shutil.which("micromamba"):
            sys.exit(f"this check installs {package} with micromamba, which is not on the PATH")
        create = ["micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix), "--override-channels", "--channel", "conda-forge"]
        subprocess.run([*create, package], check=True, stdout=sys.stderr)
    return prefix / "bin" / program


@installing()
def python_with_clients():
    """The interpreter of a virtual environment that has the pinned Python clients."""
    wanted = COMPAT / "python" / "requirements.txt"
    environment = CACHE / f"python-{hashlib.sha256(wanted.read_bytes()).hexdigest()[:12]}"
    ready = environment / "ready"
    if not ready.exists():
        subprocess.run([sys.executable, "-m", "venv", "--clear", environment], check=True)
        subprocess.run([environment / "bin" / "pip", "install", "--quiet", "-r", wanted], check=True, stdout=sys.stderr)
        ready.touch()
    return environment / "bin" / "python"


def node(program):
    """One of the clients for Node. Modules find their packages in the folders above them, so the programs are copied to where those are."""
    install("npm", "npm")
    wanted = COMPAT / "node" / "package.json"
    environment = CACHE / f"node-{hashlib.sha256(wanted.read_bytes()).hexdigest()[:12]}"
    ready = environment / "ready"
    if not ready.exists():
        shutil.rmtree(environment, ignore_errors=True)
        environment.mkdir(parents=True)
        shutil.copy(wanted, environment)
        subprocess.run(["npm", "install", "--silent", "--no-audit", "--no-fund", "--no-package-lock"], check=True, cwd=environment, stdout=sys.stderr)
        ready.touch()
    for source in (COMPAT / "node").glob("*.mjs"):
        shutil.copy(source, environment)
    machine = {"x86_64": "x64", "aarch64": "arm64"}[platform.machine()]
    return [environment / "node_modules" / f"node-linux-{machine}" / "bin" / "node", environment / program], {}


def go(package):
    """One of the clients for Go, built from the modules that go.sum names."""
    install("go", "golang")
    sources = sorted(path for path in (COMPAT / "go").rglob("*") if path.is_file())
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()[:12]
    program = CACHE / f"go-{digest}" / package
    if not program.exists():
        subprocess.run(["go", "build", "-o", program, f"./{package}"], check=True, cwd=COMPAT / "go", stdout=sys.stderr)
    return [program], {}
