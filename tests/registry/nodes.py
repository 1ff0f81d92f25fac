"""A broker with a registry as a real process, and calls to it."""

import json
import subprocess
from typing import Any

from rig import broker, packages
from rig.servers import Rest, Site, until

__all__ = ["Node", "Rest", "Site", "broker", "call", "packages", "until", "wait_until_ready"]


class Node:
    """A broker with a registry."""

    def __init__(self, site: Site) -> None:
        port, registry = broker.free_port(), broker.free_port()
        self.site, self.bootstrap, self.rest = site, f"127.0.0.1:{port}", Rest(f"http://127.0.0.1:{registry}")
        options = {"listeners": f"PLAINTEXT://{self.bootstrap}", "log.dirs": f"data-{port}", "registry.listener": f"127.0.0.1:{registry}"}
        self.process = site.start([str(site.milena), "server", str(site.properties(str(port), options))])
        # What the last tool printed.
        self.stderr = ""
        wait_until_ready(self.rest)

    def tool(self, line: str, text: str = "", refusal: str | None = None) -> str:
        flags = ["-b", self.bootstrap, "-X", f"schema.registry.url={self.rest.url}"]
        command = [str(self.site.milena), *line.split(), *flags]
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=120, cwd=self.site.directory)
        assert (done.returncode == 0) if refusal is None else (done.returncode == 1 and refusal in done.stderr), f"{line}: {done}"
        self.stderr = done.stderr
        return done.stdout.strip()


def wait_until_ready(rest: Rest) -> None:
    until(f"{rest.url} to be ready", lambda: call(rest, "GET", "/")[0] == 200)


def call(rest: Rest, method: str, path: str, body: object = None, login: str | None = None) -> tuple[int, Any]:
    """Status 0 means that there was no response."""
    command = ["curl", "-sS", "--noproxy", "*", "-m", "60", "-w", "\n%{http_code}", "-X", method, rest.url + path]
    command += (["--json", json.dumps(body)] if body else []) + (["--user", login] if login else [])
    done = subprocess.run(command, capture_output=True, text=True)
    text, _, status = done.stdout.rpartition("\n")
    return (int(status), json.loads(text)) if done.returncode == 0 else (0, None)
