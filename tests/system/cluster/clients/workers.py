"""Java client processes that are killed and started again."""
import subprocess
from pathlib import Path

from rig.cluster.support import TIMEOUT_SECONDS, check

JAVA = ["setpriv", "--pdeathsig=KILL", "java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
# Recovery can take a JVM start, a session timeout and a transaction timeout.
RECOVERY_SECONDS = 4 * TIMEOUT_SECONDS
MAX_FAILURES = 8


class Worker:
    """A Java process that is started again whenever it fails."""

    def __init__(self, command: list[str | Path], log: Path) -> None:
        self.command, self.log = command, log
        self.failures = 0
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([*JAVA, *self.command], stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.log.parent)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def supervise(self) -> None:
        if self.process.poll():
            self.failures += 1
            check(self.failures <= MAX_FAILURES, f"a worker keeps failing; see {self.log}")
            self.start()
