"""One group of a Milena, a Java and a librdkafka member under load: mixed_groups.py HOST:PORT. Started by `run mixed`.

The oldest member leaves and rejoins in turn, so each client computes the assignment for the others. Every record must be read, and none
again after it was committed.
"""
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "compat" / "mixed"))
import rolling
from rig.behaviour import Suite, check, fresh, same, until

Settings = dict[str, dict[str, str]]


def classic(name: str, java_class: str, kinds: tuple[str, ...] = ("milena", "java", "librdkafka")) -> Settings:
    strategy = {"java": f"org.apache.kafka.clients.consumer.{java_class}"}
    return {kind: {**rolling.CLASSIC, "partition.assignment.strategy": strategy.get(kind, name)} for kind in kinds}


GROUPS: dict[str, Settings] = {
    "range": classic("range", "RangeAssignor"),
    "roundrobin": classic("roundrobin", "RoundRobinAssignor"),
    # librdkafka has no eager sticky assignor.
    "sticky": classic("sticky", "StickyAssignor", ("milena", "java")),
    "cooperative-sticky": classic("cooperative-sticky", "CooperativeStickyAssignor"),
    "consumer": dict.fromkeys(("milena", "java", "librdkafka"), rolling.CONSUMER),
}


def share(settings: Settings) -> int:
    """Returns the number of records read."""
    topic, group, observed = rolling.fresh_topic(), fresh("group"), rolling.Observed()
    members: list[rolling.Member] = []

    def balanced() -> bool:
        if not all([member.works() for member in members]):
            return False
        owned = sorted(int(partition) for member in members for partition in member.owned)
        return owned == list(range(rolling.PARTITIONS)) and len({len(member.owned) for member in members}) == 1

    def join(kind: str) -> None:
        members.append(rolling.Member(kind, 0, topic, group, settings[kind], observed))
        until(balanced, f"the partitions are divided evenly after {kind} joined", 60)

    load = rolling.Load(topic)
    try:
        for kind in settings:
            join(kind)
        for kind in settings:
            members.pop(0).ends()
            join(kind)
        written = load.stop()
        check(len(written) > 100, f"only {len(written)} records were written")
        until(lambda: written <= observed.read.keys(), "everything is read", 30)
        for member in members:
            member.ends()
    finally:
        load.stop()
        for member in members:
            member.is_killed()
    same(observed.again, [], "read again although committed")
    same(set(observed.read), written, "what was read")
    return len(written)


def main() -> None:
    Suite.broker = sys.argv[1]
    rolling.PROGRAMS["milena"] = [os.environ["MILENA_MEMBER"]]
    for name, settings in GROUPS.items():
        print(f"ok {name}: {share(settings)} records, members {', '.join(settings)}", flush=True)


if __name__ == "__main__":
    main()
