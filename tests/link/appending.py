"""`link reverse --append` after a failover, when both clusters have equal records."""
import json
import random
import re
import subprocess
import time

from clusters import Site, until
from regions import Region
from second_use import Job, values

PROGRESS = "__milena_link_reverse"


class Pair:
    """A primary and a standby whose link `dr` has failed over, after five transactions in each topic."""

    def __init__(self, site: Site, *topics: str) -> None:
        self.site = site
        self.began_ms = int(time.time() * 1000)
        self.primary, self.standby = (Region(site, name, 1) for name in ("primary", "standby"))
        for topic in topics:
            site.tool("topics", "create", topic, *self.primary.at)
            self.transact(self.primary, topic, [[f"before-{number}"] for number in range(5)])
        site.tool("link", "create", "dr", "--source-bootstrap-server", self.primary.wan.bootstrap, *self.standby.at)
        until("the copies", lambda: [row["copy_end"] for row in self.rows()] == [10] * len(topics))
        site.tool("link", "failover", "dr", *self.standby.at)

    def rows(self) -> list[dict[str, int]]:
        return list(self.site.caught_up(self.standby.cluster.bootstrap, "dr")["partitions"])

    def transact(self, region: Region, topic: str, transactions: list[list[str]]) -> None:
        """Every record has the same timestamp, so those with equal values are equal."""
        job = Job(self.site, region.cluster.bootstrap, f"{region.name}-{topic}", topic).run(f"stamp {self.began_ms}")
        for words in transactions:
            job.run(f"write {' '.join(words)}", "commit")
        until("the last marker", lambda: values(region.cluster, topic)[-len(words):] == words)

    def write(self, region: Region, topic: str, *texts: str) -> None:
        lines = "".join(json.dumps({"value": text, "timestamp": self.began_ms}) + "\n" for text in texts)
        self.site.tool("produce", topic, "--input", "json", *region.at, text=lines)

    def append(self, *flags: str, succeeds: bool = True) -> str:
        return self.site.tool("link", "reverse", "dr", "--append", *flags, *self.standby.at, succeeds=succeeds)

    def new_values(self, region: Region, topic: str) -> list[str]:
        return values(region.cluster, topic)[5:]

    def limit(self, region: Region, topic: str, size: int) -> None:
        self.site.tool("configs", "--alter", "--topic", topic, "--add-config", f"max.message.bytes={size}", *region.at)


def equal_records(site: Site) -> None:
    pair = Pair(site, "scores", "payments")
    primary, standby = pair.primary, pair.standby
    # One task computes its lost results again, while another writes new ones.
    pair.transact(primary, "scores", [[f"a-{number}"] for number in range(20)])
    pair.transact(standby, "scores", [[f"b-{number}", f"a-{number}", f"a-{number + 1}"] for number in range(0, 20, 2)])
    large = random.Random(1).randbytes(100_000).hex()
    pair.write(standby, "scores", large, "a-0", "last")
    pair.limit(primary, "scores", 100_000)

    # The operator sends the lost records to the standby, whose group has read everything else.
    pair.transact(primary, "payments", [[f"lost-{number}"] for number in range(12)])
    pair.transact(standby, "payments", [[f"outage-{number}"] for number in range(10)])
    committed = ["--isolation-level", "read_committed"]
    site.tool("consume", "payments", "--group", "billing", "--from-beginning", "-n", "15", *committed, *standby.at)
    (saving,) = re.findall(r"^  milena (consume payments .*) > ", pair.append(succeeds=False), re.MULTILINE)
    site.tool("produce", "payments", "--partition", "0", "--input", "json", *standby.at, text=site.tool(*saving.split()))

    lost = {topic: pair.new_values(primary, topic) for topic in ("scores", "payments")}
    assert "appends 55 records" in pair.append("--accept-loss")
    assert "MESSAGE_TOO_LARGE" in pair.append("--accept-loss", "--execute", succeeds=False)
    pair.limit(primary, "scores", 1_000_000)
    assert "Records read here: 33. Acknowledged by the source: 3. Found there from an earlier run: 30." in pair.append("--execute")
    assert "Appended 0 records" in pair.append("--execute")
    for topic, earlier in lost.items():
        assert pair.new_values(primary, topic) == earlier + pair.new_values(standby, topic), topic
    assert site.tool("consume", "payments", "--group", "billing", "--to-end", *committed, *primary.at).split() == lost["payments"]


def source_only(site: Site) -> None:
    pair = Pair(site, "busy", "quiet", "idle")
    primary, standby = pair.primary, pair.standby

    def read(region: Region, topic: str, group: str, *bound: str) -> list[str]:
        flags = ["--group", group, "--from-beginning", "--isolation-level", "read_committed", *(bound or ["--to-end"])]
        return site.tool("consume", topic, *flags, *region.at).split()

    def saved(preview: str) -> dict[str, list[str]]:
        files = {}
        for command, topic, file in re.findall(r"^  milena (consume (\S+) .* >>? (.*))$", preview, re.MULTILINE):
            subprocess.run(f"{site.milena} {command}", shell=True, check=True, cwd=site.directory, timeout=120)
            files[topic] = [json.loads(line)["value"] for line in (site.directory / file).read_text().splitlines()]
        return files

    def readers(preview: str) -> list[str]:
        return [" ".join(line.split()) for line in re.findall(r"^\w+-0 .*$", preview, re.MULTILINE)]

    lost = ["lost-0", "lost-1"]
    for topic in ("busy", "quiet"):
        pair.transact(primary, topic, [lost])
    pair.write(standby, "busy", "new")
    for topic in ("busy", "quiet", "idle"):
        read(standby, topic, "current")
    read(standby, "busy", "lagging", "-n", "3")
    read(standby, "quiet", "done")
    read(primary, "quiet", "done")
    preview = pair.append(succeeds=False)
    assert saved(preview) == {"busy": lost, "quiet": lost}
    assert readers(preview) == ["busy-0 current 0 0 2", "busy-0 lagging 0 2 0", "quiet-0 current 0 2 0", "quiet-0 done 2 0 0"], preview
    assert "only in busy-0." in preview and f"--bootstrap-server {standby.cluster.bootstrap} < FILE" in preview, preview
    result = pair.append("--accept-loss", "--execute")
    assert "further in the source" not in result and "promotion" not in result, result
    assert read(primary, "busy", "lagging") == ["before-3", "before-4", *lost, "new"] and read(primary, "quiet", "current") == lost

    # The clients are back on the primary, but a forgotten application still uses the standby.
    for topic in ("busy", "idle"):
        pair.write(primary, topic, "back")
        pair.write(standby, topic, "late")
        read(standby, topic, "current")
    preview = pair.append(succeeds=False)
    assert saved(preview) == {"busy": ["back"], "idle": ["back"]} and "No group skips them" in preview, preview
    for _ in range(2):
        pair.append("--accept-loss", "--execute")
    assert read(primary, "busy", "current") == read(primary, "idle", "current") == ["back", "late"]

    site.tool("topics", "create", "state", "--config", "cleanup.policy=compact", *standby.at)
    pair.append("--execute")
    site.tool("produce", "state", "-K", ":", *primary.at, text="key:value\n")
    assert "unless an appended record replaces it: state" in pair.append(succeeds=False)


def unstored_runs(site: Site) -> None:
    """Release 0.10.0 created the progress topic, and stored nothing before it appended. Here that topic also refuses every record."""
    pair = Pair(site, "plain", "mixed")
    primary, standby = pair.primary, pair.standby
    site.tool("topics", "create", PROGRESS, "--config", "cleanup.policy=compact", "--config", "max.message.bytes=1", *standby.at)
    for topic in ("plain", "mixed"):
        pair.write(standby, topic, "a", "b", "c")
    pair.write(primary, "plain", "a", "b")
    pair.write(primary, "mixed", "b", "lost", "a")

    refusal = pair.append("--accept-loss", "--execute", succeeds=False)
    assert "mixed-0 from offset 10" in refusal and "--resume-from mixed-0=13" in refusal and "plain-0" not in refusal, refusal
    assert "from 10 to 13" in pair.append("--resume-from", "mixed-0=14", succeeds=False)
    assert "not a partition" in pair.append("--resume-from", "other-0=1", succeeds=False)
    pair.limit(primary, "mixed", 1)
    warning = pair.append("--resume-from", "mixed-0=12", "--accept-loss", "--execute", succeeds=False)
    (flag,) = re.findall(r"add (--resume-from \S+)", warning)
    assert flag == "--resume-from mixed-0=12,plain-0=10", warning
    pair.limit(primary, "mixed", 1000)
    assert "Appended 2 records" in pair.append(*flag.split(), "--accept-loss", "--execute")
    pair.limit(standby, PROGRESS, 1000)
    assert "Appended 0 records" in pair.append(*flag.split(), "--accept-loss", "--execute")
    assert "Appended 0 records" in pair.append("--execute")
    assert pair.new_values(primary, "plain") == ["a", "b", "c"] and pair.new_values(primary, "mixed") == ["b", "lost", "a", "b", "c"]


def killed_runs(site: Site) -> None:
    """Seeded transactions with few distinct records on both sides, and runs that are killed while they append."""
    choices = random.Random(1)
    pair = Pair(site, "plain", "other")
    primary, standby = pair.primary, pair.standby

    def transactions(count: int) -> list[list[str]]:
        return [[choices.choice("abc") * 100_000 for _ in range(choices.randint(1, 4))] for _ in range(count)]

    def source_ends() -> str:
        return site.tool("get-offsets", "--topic", "plain", *primary.at)

    for topic in ("plain", "other"):
        pair.transact(primary, topic, transactions(6))
    lost = {topic: pair.new_values(primary, topic) for topic in ("plain", "other")}
    primary.wan.delay = 0.02
    for _ in range(4):
        for topic in lost:
            pair.transact(standby, topic, transactions(10))
        before = source_ends()
        run = site.start("append", [str(site.milena), "link", "reverse", "dr", "--append", "--accept-loss", "--execute", *standby.at])
        while source_ends() == before:
            assert run.poll() is None, "the command has ended before it appended"
        run.kill()
        assert run.wait() != 0, "the command has ended before it was killed"
        primary.wan.point_at(primary.cluster)
    primary.wan.delay = 0
    read = len(values(standby.cluster, "plain")) - 7
    site.tool("consume", "plain", "--group", "billing", "--from-beginning", "-n", str(read), *standby.at)
    pair.append("--execute")
    for topic, earlier in lost.items():
        assert pair.new_values(primary, topic) == earlier + pair.new_values(standby, topic), topic
    assert site.tool("consume", "plain", "--group", "billing", "--to-end", *primary.at).split() == values(standby.cluster, "plain")[read:]
