"""What a user does after installing Milena from a package."""
import contextlib
import os
import shlex
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from rig.cluster.launch import REPOSITORY, succeeds
from rig.cluster.support import check, wait_for

RECORDS = "one\ntwo\n"


def run(*command: str | Path, stdin: str = "") -> str:
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=300)
    check(result.returncode == 0, f"{shlex.join(map(str, command))} exited with {result.returncode}: {result.stdout}{result.stderr}")
    return result.stdout


@contextlib.contextmanager
def running(log: Path, *command: str | Path) -> Iterator[None]:
    """Stops the process with SIGTERM and requires a clean exit."""
    with log.open("a") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        yield
    except BaseException:
        print(log.read_text()[-3000:])
        raise
    finally:
        process.terminate()
        process.wait(120)
    check(process.returncode == 0, f"exit code {process.returncode}: {log.read_text()[-3000:]}")


def as_user(user: str | int, group: str | int) -> list[str]:
    return ["setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups", "env", "--chdir=/"]


def get(url: str) -> str | None:
    """Names the host as a browser does that reaches it through a published port."""
    request = urllib.request.Request(url, headers={"Host": "localhost:8080"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as response:
            return response.read().decode()
    except OSError:
        return None


def round_trip(prefix: list[str], tools: Path, bootstrap: str) -> None:
    topic = ["--bootstrap-server", bootstrap, "--topic", "orders"]
    run(*prefix, tools / "kafka-console-producer.sh", *topic, stdin=RECORDS)
    read = run(*prefix, tools / "kafka-console-consumer", *topic, "--from-beginning", "--max-messages", "2")
    check(read == RECORDS, f"consumed {read!r}")


def first_session(work: Path, milena: Path, tools: Path) -> None:
    """A user without privileges starts a cluster, produces, consumes and opens the console."""
    user = as_user(65534, 65534)
    home = Path(tempfile.mkdtemp(dir=work))
    os.chown(home, 65534, 65534)
    with running(work / "cluster.log", *user, milena, "cluster", "up", "--nodes", "3", home / "cluster"):
        wait_for("the cluster", lambda: succeeds(*user, milena, "cluster", "status"))
        round_trip(user, tools, "127.0.0.1:9092")
        with running(work / "console.log", *user, milena, "console", "--bootstrap-server", "127.0.0.1:9092", "--listen", "127.0.0.1:8080"):
            check("<script" in wait_for("the console", lambda: get("http://127.0.0.1:8080/topics")), "the console's page has no script")
            check("orders" in (get("http://127.0.0.1:8080/api/topics") or ""), "the console does not list the topic")


def cargo_install(work: Path) -> Path:
    subprocess.run(["cargo", "install", "--locked", "--git", REPOSITORY.as_uri(), "--root", work / "cargo", "milena"], check=True)
    return work / "cargo/bin/milena"


def build_packages(milena: Path, work: Path) -> None:
    run(REPOSITORY / "deploy/package", milena, work)


def tarball(work: Path) -> None:
    (work / "unpacked").mkdir()
    run("tar", "--extract", "--strip-components=1", "--file", next(work.glob("*.tar.gz")), "-C", work / "unpacked")
    first_session(work, work / "unpacked/bin/milena", work / "unpacked/bin")
