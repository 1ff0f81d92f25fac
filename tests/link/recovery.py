"""Follows "Surviving the loss of a cluster" under load. librdkafka's own events and reads judge each step."""
import json
import re
import subprocess
import threading
import time
from dataclasses import dataclass
from typing import Any

from clusters import HERE, TIMEOUT_SECONDS, Site, packages, until
from migration import Records, read
from regions import Page, Region, Security, succeeds
from second_use import values as committed_values

TOPICS = {"events": 3, "orders": 2, "profiles": 1, "archive": 1}
TIERING = ["remote.storage.enable=true", "local.retention.bytes=1", "segment.bytes=1048576"]
ON_STANDBY = "--profile standby"
STATUS = f"link status dr {ON_STANDBY}"
REVERSE = f"link reverse dr {ON_STANDBY} --source-profile primary --reverse-config standby-link.properties"
REVERSE_AGAIN = "link reverse dr --profile primary --source-profile standby --reverse-config primary-link.properties"
APPEND = f"link reverse dr {ON_STANDBY} --source-profile primary --append"
REWIND = f"group seek scoring --to 2027-01-04T09:30:00Z {ON_STANDBY}"


@dataclass(frozen=True)
class Write:
    topic: str
    partition: int
    offset: int
    key: str
    value: str
    time_ms: float


class Load:
    def __init__(self, site: Site, region: Region, name: str) -> None:
        command = [str(packages.python_with_clients()), str(HERE / "load.py"), json.dumps(region.client_options("app", region.local)), name]
        command += ["score"] if region.security else []
        self.process = site.start(f"load-{name}", command, piped=True)
        self.writes: list[Write] = []
        self.consumed: set[tuple[int, int]] = set()
        self.reader = threading.Thread(target=self.read_events, daemon=True)
        self.reader.start()

    def read_events(self) -> None:
        # The kill of the load can cut its last line short.
        lines = (line for line in self.process.stdout or () if line.endswith("\n"))
        for kind, *words in map(json.loads, lines):
            if kind == "written":
                self.writes.append(Write(*words))
            else:
                self.consumed.add((words[0], words[1]))

    def wait_for(self, transactions: int) -> None:
        """Waits for that many further commits, and for the group."""
        def count() -> int:
            return sum(write.topic == "orders" for write in list(self.writes)) // 2

        wanted = count() + transactions
        until("the load", lambda: count() >= wanted and bool(self.consumed))

    def end(self, *, kill: bool) -> None:
        assert self.process.stdin
        self.process.kill() if kill else self.process.stdin.close()
        assert self.process.wait(TIMEOUT_SECONDS) == 0 or kill
        self.reader.join()


def read_all(region: Region) -> dict[str, Records]:
    return {topic: read(region.cluster.bootstrap, topic, "read_committed") for topic in TOPICS}


def absent(writes: list[Write], records: dict[str, Records]) -> list[Write]:
    """The writes that are not at their offsets. Compaction may have removed one whose key has a later record."""
    last = {key: offset for (_, offset), (key, *_) in sorted(records["profiles"].items())}

    def is_present(write: Write) -> bool:
        found = records[write.topic].get((write.partition, write.offset))
        return found[:2] == (write.key, write.value) if found else write.topic == "profiles" and last.get(write.key, -1) > write.offset

    return [write for write in writes if not is_present(write)]


def check_report(link: dict[str, Any], lost: list[Write]) -> None:
    losses = link["losses"]
    ends = {(row["topic"], row["partition"]): row["copy_end"] for row in link["partitions"]}
    for aborted in losses["open_transactions"]:
        place = (aborted["topic"], aborted["partition"])
        ends[place] = min(ends[place], aborted["first_offset"])
    assert {write.topic for write in lost} == set(TOPICS), "the cut has lost too little to test the report"
    assert losses["offsets"]["bound"] != "exactly" and losses["behind_ms"] < 60_000, losses
    for write in lost:
        assert write.offset >= ends[write.topic, write.partition], f"{write} lies before the reported end"
        # A commit is acknowledged before its markers are written.
        is_aborted = any(it["topic"] == write.topic and it["partition"] == write.partition for it in losses["open_transactions"])
        assert is_aborted or write.time_ms >= losses["failed_over_at_ms"] - losses["behind_ms"], f"{write} is older than {losses}"


def check_group(site: Site, region: Region, events: Records, processed: set[str]) -> None:
    """The group must still get every record of `events` whose value it has not processed."""
    described = site.tool("consumer-groups", "--describe", "--group", "billing", *region.at)
    offsets = {int(partition): int(offset) for partition, offset in re.findall(r"billing +events +(\d+) +(\d+)", described)}
    assert len(offsets) == TOPICS["events"], described
    skipped = [place for place, (_, value, _) in events.items() if place[1] < offsets[place[0]] and value not in processed]
    assert not skipped, f"the group skips {skipped}"


def has_members(site: Site, region: Region) -> bool:
    active = site.tool("consumer-groups", "--list", "--state", "Stable,PreparingRebalance,CompletingRebalance", *region.at).split()
    return "billing" in active or "scoring" in active


def has_transactions(site: Site, region: Region) -> bool:
    listed = json.loads(site.tool("transactions", "list", "--output", "json", *region.at))
    return any(it["state"] in ("Ongoing", "PrepareCommit", "PrepareAbort") for it in listed)


def values_of(load: Load, events: Records) -> set[str]:
    return {events[place][1] for place in load.consumed if place in events}


def save_lost_records(site: Site, preview: str, lost: list[Write]) -> None:
    """Runs the commands that the preview prints."""
    saved = set()
    for command, file in re.findall(r"^  milena (consume .* >>? (.*))$", preview, re.MULTILINE):
        subprocess.run(f"{site.milena} {command}", shell=True, check=True, cwd=site.directory, timeout=120)
        saved |= {(row["topic"], row["value"]) for row in map(json.loads, (site.directory / file).read_text().splitlines())}
    unsaved = [write for write in lost if (write.topic, write.value) not in saved and write.topic != "profiles"]
    assert "consume _schemas" not in preview, preview
    assert f"--input json {ON_STANDBY} < FILE" in preview or "No group skips them" in preview, preview
    assert not unsaved, f"the commands did not save {unsaved[:3]}:\n{preview}"


def rewind(site: Site, page: Page, losses: dict[str, Any]) -> None:
    """Moves the exactly-once application to the report's time, less the ten seconds for which its transactions may be open."""
    seconds = (losses["failed_over_at_ms"] - losses["behind_ms"]) // 1000 - 10
    moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))
    site.tool(*(moment if word.endswith("Z") else word for word in page.words(REWIND)))


def disaster(site: Site, way: str, *, tiered: bool, secured: bool = False) -> None:
    """`way` is "link" or "append". A secured pair also runs an exactly-once application."""
    security = Security(site) if secured else None
    primary, standby = (Region(site, name, 3, tiered=tiered, security=security) for name in ("primary", "standby"))
    site.tool("topics", "create", "scores", *primary.at)
    page = Page(site, primary, standby)
    options = {"profiles": ["cleanup.policy=compact", "segment.ms=2000"], "archive": TIERING if tiered else ["min.insync.replicas=3"]}
    options["orders"] = ["milena.protection.enable=true"]
    for topic, partitions in TOPICS.items():
        site.tool("topics", "create", topic, "-p", str(partitions), *(f"--config={it}" for it in options.get(topic, ())), *primary.at)
    primary.start_registry()
    standby.start_registry()
    first_id = primary.register("orders-value", "id")
    page.run(f"link create dr {ON_STANDBY} --source-config primary-link.properties")
    site.caught_up(standby.cluster.bootstrap, "dr")
    until("the standby's schema", lambda: standby.has_schema(first_id, "id"))
    assert "no offset is missing" in page.run(STATUS)

    before = Load(site, primary, "before")
    before.wait_for(25 if tiered else 8)
    if tiered:
        until("an upload", lambda: any((site.directory / "primary-store").glob("topics/*/0/segments/*")))
    until("the group's copy", lambda: site.status(standby.cluster.bootstrap, "dr")["groups"] == 1 + secured)
    until("the first results", lambda: not secured or committed_values(standby.cluster, "scores"))
    site.tool("topics", "create", "scratch", *primary.at)
    until("the copy of a new topic", lambda: "scratch" in page.run(STATUS, succeeds=None))
    site.tool("topics", "delete", "scratch", *primary.at)
    until("the deletion", lambda: "the figures above leave out" in page.run(STATUS, succeeds=None))

    def drill() -> str:
        """A dry run shows the figures of the last round, and `link status` waits for a new one."""
        page.run(STATUS, succeeds=None)
        return page.run(f"link failover dr {ON_STANDBY} --dry-run")

    until("an exact figure", lambda: re.search(r"\] (no|\d+) offsets? (is|are) missing", drill()))
    site.tool("topics", "delete", "scratch", *standby.at)
    primary.wan.point_at_ports([])
    lost_id = primary.register("orders-value", "id", "lost")
    before.wait_for(6)
    primary.kill()
    before.end(kill=True)
    assert "may be missing" in page.run(STATUS, succeeds=False)

    link = json.loads(page.run(f"link failover dr {ON_STANDBY}", "--output", "json"))
    copied = read_all(standby)
    copied_scores = len(committed_values(standby.cluster, "scores"))
    lost = absent(before.writes, copied)
    check_report(link, lost)
    processed = {write.value for write in before.writes if write.topic == "events" and (write.partition, write.offset) in before.consumed}
    processed |= values_of(before, copied["events"])
    check_group(site, standby, copied["events"], processed)
    assert site.status(standby.cluster.bootstrap, "dr")["losses"] == link["losses"]

    if secured:
        rewind(site, page, link["losses"])
    during = Load(site, standby, "during")
    new_id = standby.register("orders-value", "id", "new")
    assert new_id > lost_id
    during.wait_for(6)
    primary.restart()
    until("the old primary's ends", lambda: "the source has offsets" in page.run(STATUS, succeeds=None))
    inputs = {value for _, value, _ in copied["events"].values() if secured}
    until("a result for every copied input", lambda: inputs <= set(committed_values(standby.cluster, "scores")))
    during.end(kill=False)
    scores = committed_values(standby.cluster, "scores")
    old_scores = committed_values(primary.cluster, "scores")
    current = read_all(standby)
    assert not absent(during.writes, current)
    processed |= values_of(during, current["events"])

    if way == "link":
        refusal = page.run(REVERSE, succeeds=False)
        assert "protects orders" in refusal and "--append" in refusal, refusal
        page.run("configs --alter --topic orders --delete-config milena.protection.enable --profile primary")
    reverse = REVERSE if way == "link" else APPEND
    preview = page.run(reverse, succeeds=False)
    assert f"ID {lost_id}: version 2 of orders-value" in preview and f"--id {lost_id}" in preview, preview
    save_lost_records(site, preview, lost)
    assert ("topics undelete" in preview) == (way == "link"), preview
    until("the old primary's registry", lambda: primary.has_schema(lost_id, "id", "lost"))
    site.tool(*page.words("schemas import --from http://primary:8081 --registry http://standby:8081 --id 42")[:-1], str(lost_id))
    # The command cannot see a transaction that was killed before its first record, and would refuse if its markers arrived meanwhile.
    until("the end of the killed transactions", lambda: not has_transactions(site, primary))
    if way == "link":
        page.run(f"{reverse} --accept-loss --execute")
    else:
        assert "add --accept-loss" in page.run(f"{reverse} --execute", succeeds=False)
        until("the end of the killed members' sessions", lambda: not has_members(site, primary))
        page.run(f"{reverse} --execute", "--accept-loss")

    if way == "link":
        site.caught_up(primary.cluster.bootstrap, "dr")
        page.run("link promote dr --profile primary")
        returned = read_all(primary)
        assert not absent([*during.writes, *(set(before.writes) - set(lost))], returned)
        assert all(returned[topic] == current[topic] for topic in TOPICS if topic != "profiles")
        assert committed_values(primary.cluster, "scores") == scores
        assert "milena.protection.enable=true" in primary.options("orders")
    else:
        page.run(f"link delete dr {ON_STANDBY}")
        returned = read_all(primary)
        assert committed_values(primary.cluster, "scores") == old_scores + scores[copied_scores:]
        assert not secured or set(old_scores[copied_scores:]) & set(scores[copied_scores:]), "no lost result was computed again"
        for topic in set(TOPICS) - {"profiles"}:
            values = [value for _, value, _ in returned[topic].values()]
            written = [write.value for write in before.writes + during.writes if write.topic == topic]
            assert set(written) <= set(values) and (topic == "orders" or len(set(values)) == len(values)), topic
    of_standby = {value for _, value, _ in current["events"].values()}
    check_group(site, primary, {place: it for place, it in returned["events"].items() if it[1] in of_standby}, processed)
    assert all(option in primary.options("archive") for option in options["archive"])

    schemas = {first_id: ["id"], lost_id: ["id", "lost"], new_id: ["id", "new"]}
    until("the schemas of both sides", lambda: all(primary.has_schema(schema_id, *fields) for schema_id, fields in schemas.items()))
    assert primary.call("/subjects/orders-value/versions/latest")[1]["id"] == new_id
    assert primary.register("refunds-value", "refund") == new_id + 1
    assert "_schemas" not in site.tool("cluster", "status", *primary.at)

    if way == "link":
        page.run(REVERSE_AGAIN, succeeds=False)
        site.tool("configs", "--alter", "--topic", "orders", "--delete-config", "milena.protection.enable", *standby.at)
        page.run(REVERSE_AGAIN, "--execute")
        site.caught_up(standby.cluster.bootstrap, "dr")
        until("the standby's new schemas", lambda: standby.has_schema(new_id + 1, "refund"))


def registries(site: Site) -> None:
    """A standby's registry refuses writes, and skips IDs once after a failover, even if it starts after the link is deleted."""
    primary, promoted, late, used = (Region(site, name, 1) for name in ("primary", "promoted", "late", "used"))
    for region in (primary, promoted, used):
        region.start_registry()
    assert primary.register("a", "a") == 1
    create = ["link", "create", "dr", "--source-bootstrap-server", primary.wan.bootstrap]
    used.register("own", "own")
    assert "exist here (_schemas)" in site.tool(*create, *used.at, succeeds=False) and used.has_schema(1, "own")
    for region in (promoted, late):
        site.tool(*create, *region.at)
        site.caught_up(region.cluster.bootstrap, "dr")
    until("the copied schema", lambda: promoted.has_schema(1, "a"))
    assert promoted.register("a", "a") == 1
    began = time.monotonic()
    status, refusal = promoted.call("/subjects/b/versions", {"schema": '"int"'})
    assert status == 422 and "cluster link dr" in refusal["message"] and time.monotonic() - began < 10, refusal
    assert promoted.call("/health")[0] == 200
    site.tool("link", "promote", "dr", *promoted.at)
    assert promoted.register("b", "b") == 2

    site.tool("link", "failover", "dr", *late.at)
    site.tool("link", "delete", "dr", *late.at)
    for subject, expected in ("b", 100_002), ("c", 100_003):
        late.start_registry()
        assert late.register(subject, subject) == expected
        assert late.registry
        late.registry.kill()
        late.registry.wait()


def interrupted_reversal(site: Site) -> None:
    """A reversal that is killed after the deletion still restores the options, and one that could not delete changes nothing."""
    primary = Region(site, "primary", 1, tiered=True, options={"milena.undelete.ms": 0})
    standby = Region(site, "standby", 1)
    locked = Region(site, "locked", 1, options={"delete.topic.enable": "false"})
    site.tool("topics", "create", "orders", *(f"--config={it}" for it in TIERING), *primary.at)
    site.tool("topics", "create", "other", *locked.at)
    for name, source in ("dr", primary), ("locked", locked):
        site.tool("link", "create", name, "--source-bootstrap-server", source.wan.bootstrap, *standby.at)
        site.caught_up(standby.cluster.bootstrap, name)
        site.tool("link", "failover", name, *standby.at)
    assert "delete.topic.enable=false; use --append" in site.tool("link", "reverse", "locked", *standby.at, succeeds=False)
    site.tool("topics", "delete", "other", *standby.at)

    site.tool("produce", "orders", *primary.at, text="late\n")
    until("the late write", lambda: "the source was written" in site.tool("link", "status", "dr", *standby.at, succeeds=None))
    assert not succeeds(site, "link", "status", "dr", *standby.at)
    reverse = ["link", "reverse", "dr", "--accept-loss", "--reverse-bootstrap-server", standby.wan.bootstrap, *standby.at]
    preview = site.tool(*reverse)
    assert "Topic orders keeps" in preview and "milena consume orders" in preview and "undelete" not in preview, preview
    standby.wan.delay = 1
    command = site.start("reverse", [str(site.milena), *reverse, "--execute"])
    while "orders" in site.tool("topics", "--list", *primary.at).split():
        assert command.poll() is None, "the command has ended before it was killed"
    command.kill()
    standby.wan.delay = 0
    standby.wan.point_at(standby.cluster)
    site.tool(*reverse, "--execute")
    assert all(option in primary.options("orders") for option in TIERING)
    assert site.tool("topics", "--list", "--exclude-internal", *primary.at).split() == ["orders"]
