"""One sequence of REST calls, whose statuses and JSON shapes must be the same on Java Connect and on Milena's."""
import json
from pathlib import Path
from typing import Any

from rig.servers import SINK, SOURCE, Rest, until

# Their members are options or loggers, which differ between the two.
OPEN_OBJECTS = {"task_config", "loggers"}
# Strings that either side may leave null.
NULLABLE = {"default_value", "value", "group", "documentation", "display_name", "last_modified"}


def shape(value: object, name: str = "") -> object:
    """Replaces scalars by their types, and a list by the distinct shapes of its elements."""
    if name in NULLABLE and not isinstance(value, dict) or name in ("dependents", "recommended_values", "errors"):
        return "list" if isinstance(value, list) else "scalar"
    if isinstance(value, list):
        return sorted({json.dumps(shape(element), sort_keys=True) for element in value})
    if not isinstance(value, dict):
        return type(value).__name__
    if name in OPEN_OBJECTS or name == "config" and ("task.class" in value or "task.connector.fingerprint" in value):
        return shape(list(value.values()))
    return {key: shape(member, key) for key, member in value.items()}


class Script:
    def __init__(self, rest: Rest, directory: Path, topic: str) -> None:
        self.rest, self.directory, self.topic = rest, directory, topic
        self.transcript: list[tuple[str, int, object]] = []

    def step(self, method: str, path: str, body: object = None, name: str = "") -> Any:  # noqa: ANN401
        def settled() -> tuple[int, Any] | None:
            code, answer = self.rest.call(method, path, body)
            # Java refuses requests during a rebalance, and expects the client to repeat them.
            return None if code in (409, 500) and any(word in str(answer) for word in ("rebalance", "stale")) else (code, answer)

        result = until(f"{method} {path}", settled)
        assert result
        self.transcript.append((f"{method} {path}", result[0], shape(result[1], name)))
        return result[1]

    def status_only(self) -> None:
        """Leaves the body of the last response out of the comparison."""
        self.transcript[-1] = (*self.transcript[-1][:2], None)

    def bad_input(self) -> None:
        """Marks the last request as a mistake of the client's that Java answers with 500, and Milena with 400."""
        request, code, body = self.transcript[-1]
        self.transcript[-1] = (request, 400 if code == 500 else code, body)

    def run(self) -> list[tuple[str, int, object]]:
        file = self.directory / f"{self.topic}.in"
        file.write_text("a\nb\n")
        source = {"connector.class": SOURCE, "file": str(file), "topic": self.topic}
        self.worker_and_plugins(source)
        self.refusals(source)
        self.source(source)
        self.sink()
        return self.transcript

    def worker_and_plugins(self, source: dict[str, str]) -> None:
        for path in ("/", "/health", "/connectors", "/connector-plugins", "/connector-plugins?connectorsOnly=false"):
            self.step("GET", path)
        # Java's body is HTML for these.
        for method, path in (("GET", "/nothing"), ("DELETE", "/connectors")):
            self.step(method, path)
            self.status_only()
        for plugin in ("FileStreamSource", "JsonConverter", "org.apache.kafka.connect.transforms.RegexRouter", "Nothing"):
            self.step("GET", f"/connector-plugins/{plugin}/config")
        validate = "/connector-plugins/FileStreamSource/config/validate"
        assert self.step("PUT", validate, source | {"name": "c"})["error_count"] == 0
        assert self.step("PUT", validate, source | {"name": "c", "tasks.max": "0"})["error_count"] == 1
        self.step("PUT", validate, source | {"connector.class": SINK})
        self.step("GET", "/admin/loggers", name="loggers")
        self.step("GET", "/admin/loggers/root")
        self.step("GET", "/admin/loggers/nothing")
        self.step("PUT", "/admin/loggers/root", {"level": "WARN"})
        self.step("PUT", "/admin/loggers/root?scope=cluster", {"level": "WARN"})
        self.step("PUT", "/admin/loggers/root", {})

    def refusals(self, source: dict[str, str]) -> None:
        for path in ("", "/config", "/status", "/tasks", "/tasks/0/status", "/offsets", "/topics"):
            self.step("GET", f"/connectors/none{path}")
        for action in ("pause", "resume", "stop", "topics/reset"):
            self.step("PUT", f"/connectors/none/{action}")
        self.step("POST", "/connectors/none/restart")
        self.step("POST", "/connectors/none/tasks/0/restart")
        self.step("PATCH", "/connectors/none/config", {})
        self.step("DELETE", "/connectors/none")
        self.step("DELETE", "/connectors/none/offsets")
        self.step("POST", "/connectors", {"name": "", "config": source})
        self.step("POST", "/connectors", {"name": "c", "config": {}})
        self.step("POST", "/connectors", {"name": "c", "config": source | {"name": "other"}})
        self.step("POST", "/connectors", {"name": "c", "config": source | {"topic": ""}})
        self.step("POST", "/connectors", {"name": "c", "config": source, "initial_state": "ASLEEP"})
        self.bad_input()

    def source(self, config: dict[str, str]) -> None:
        # A stopped connector has no tasks, so the responses do not depend on timing.
        self.step("POST", "/connectors", {"name": "in", "config": config, "initial_state": "STOPPED"})
        self.step("POST", "/connectors", {"name": "in", "config": config})
        self.rest.wait_for_states("in", "STOPPED")
        self.step("PUT", "/connectors/in/config", config | {"batch.size": "10"})
        self.step("PATCH", "/connectors/in/config", {"batch.size": None, "tasks.max": "1"})
        self.step("PUT", "/connectors/in/resume")
        self.running("in")
        self.step("POST", "/connectors/in/restart")
        self.step("POST", "/connectors/in/tasks/0/restart")
        self.step("POST", "/connectors/in/tasks/9/restart")
        self.rest.wait_for_states("in", "RUNNING", "RUNNING")
        self.step("POST", "/connectors/in/restart?includeTasks=true&onlyFailed=true")
        self.step("PUT", "/connectors/in/pause")
        self.rest.wait_for_states("in", "PAUSED", "PAUSED")
        self.offsets("in", {"filename": config["file"]}, {"position": 2}, {"position": -1})

    def sink(self) -> None:
        config = {"connector.class": SINK, "topics": self.topic, "file": str(self.directory / "missing" / "out")}
        self.step("PUT", f"/connectors/{self.topic}/config", config)
        # Its list of tasks depends on timing.
        self.status_only()
        self.rest.wait_for_states(self.topic, "RUNNING", "FAILED")
        self.step("GET", f"/connectors/{self.topic}/status")
        self.step("PATCH", f"/connectors/{self.topic}/config", {"file": str(self.directory / "out")})
        self.running(self.topic)
        self.offsets(self.topic, {"kafka_topic": self.topic, "kafka_partition": 0}, {"kafka_offset": 1}, {"kafka_offset": "x"})
        self.step("DELETE", f"/connectors/{self.topic}")
        until("the status to disappear", lambda: not self.rest.jobs(self.topic))
        self.step("GET", f"/connectors/{self.topic}/status")

    def running(self, name: str) -> None:
        self.rest.wait_for_states(name, "RUNNING", "RUNNING")
        until("offsets", lambda: self.rest.call("GET", f"/connectors/{name}/offsets")[1].get("offsets"))
        until("topics", lambda: self.rest.call("GET", f"/connectors/{name}/topics")[1][name]["topics"])
        for path in ("", "/config", "/status", "/tasks", "/tasks/0/status", "/tasks/1/status", "/offsets", "/topics"):
            self.step("GET", f"/connectors/{name}{path}")
        self.step("GET", "/connectors/")
        self.step("GET", "/connectors?expand=status&expand=info")
        self.step("PUT", f"/connectors/{name}/topics/reset")

    def offsets(self, name: str, partition: dict[str, object], valid: object, invalid: object) -> None:
        path, change = f"/connectors/{name}/offsets", {"offsets": [{"partition": partition, "offset": valid}]}
        self.step("PATCH", path, change)
        self.step("DELETE", path)
        self.step("PUT", f"/connectors/{name}/stop")
        self.rest.wait_for_states(name, "STOPPED")
        self.step("GET", f"/connectors/{name}/status")
        self.step("PATCH", path, {"offsets": []})
        self.step("PATCH", path, change)
        assert self.step("GET", path) == change
        self.step("PATCH", path, {"offsets": [{"partition": partition, "offset": invalid}]})
        if "filename" in partition:
            self.bad_input()
        deleted, left = self.step("DELETE", path), self.step("GET", path)
        assert left == {"offsets": []}, f"{left} after {deleted}"
