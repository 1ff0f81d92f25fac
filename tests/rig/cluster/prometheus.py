"""A real Prometheus on loopback that scrapes nodes and evaluates alert rules, and direct scrapes."""
import contextlib
import json
import re
import subprocess
import urllib.parse
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING, Any

from rig import packages
from rig.cluster.support import wait_for

if TYPE_CHECKING:
    from rig.cluster.nodes import Cluster, Node

PACKAGE = "prometheus=2.34.0"
RULES = Path(__file__).resolve().parents[3] / "deploy/helm/milena/files/alerts.yml"
UNIT_SECONDS = {"m": 60, "h": 3600, "d": 86400}


def binary() -> Path:
    """The first call installs it."""
    return packages.conda_program(PACKAGE, "prometheus")


def get(url: str) -> str:
    """Empty if the request fails."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as response:
            return str(response.read().decode())
    except OSError:
        return ""


def expose_metrics(cluster: "Cluster") -> None:
    for node in cluster.nodes.values():
        node.options["metrics.listener"] = f"127.0.0.1:{cluster.network.port()}"


def scrape(node: "Node") -> dict[str, float]:
    lines = get(f"http://{node.options['metrics.listener']}/metrics").splitlines()
    return {series: float(value) for series, value in (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))}


def accelerated(rules: str) -> str:
    """Minutes become seconds. A range has 10 to 30 seconds, and a wait at most 10. Thresholds stay."""

    def seconds(match: re.Match[str]) -> int:
        return int(match[1]) * UNIT_SECONDS[match[2]] // 60

    rules = re.sub(r"\[(\d+)([mhd])\]", lambda match: f"[{min(max(seconds(match), 10), 30)}s]", rules)
    rules = re.sub(r"offset (\d+)([mhd])", lambda match: f"offset {min(max(seconds(match), 10), 30)}s", rules)
    return re.sub(r"for: (\d+)([mhd])", lambda match: f"for: {min(seconds(match), 10)}s", rules)


class Prometheus:
    def __init__(self, stack: contextlib.ExitStack, directory: Path, port: int, rules: str, jobs: dict[str, list[str]]) -> None:
        (directory / "rules.yml").write_text(rules)
        config = {
            "global": {"scrape_interval": "3s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yml"],
            "scrape_configs": [{"job_name": job, "static_configs": [{"targets": targets}]} for job, targets in jobs.items()],
        }
        (directory / "prometheus.yml").write_text(json.dumps(config))
        log = stack.enter_context((directory / "prometheus.log").open("wb"))
        command = [str(binary()), f"--web.listen-address=127.0.0.1:{port}", "--storage.tsdb.path=prometheus"]
        process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log, cwd=directory))
        stack.callback(process.kill)
        self.url, count = f"http://127.0.0.1:{port}", sum(map(len, jobs.values()))
        wait_for("Prometheus", lambda: get(f"{self.url}/-/ready"))
        wait_for("the first scrapes", lambda: self.value("sum(up)") == count)

    def query(self, expression: str) -> list[dict[str, Any]]:
        response = get(f"{self.url}/api/v1/query?{urllib.parse.urlencode({'query': expression})}")
        assert response, f"Prometheus refused {expression}"
        return list(json.loads(response)["data"]["result"])

    def value(self, expression: str) -> float | None:
        return next((float(series["value"][1]) for series in self.query(expression)), None)

    def alerts(self, state: str, period: str = "") -> set[str]:
        """The alerts in this state now, or at any time of the last `period`."""
        selector = f'ALERTS{{alertstate="{state}"}}'
        return {series["metric"]["alertname"] for series in self.query(f"max_over_time({selector}[{period}])" if period else selector)}
