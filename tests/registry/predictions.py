"""Property tests: `schemas check` predicts `register`, and the preview of `apply` predicts its run. SEED selects other cases."""

import os
import random
import re
import tomllib
from collections import Counter
from typing import Any

from nodes import Site
from team_cluster import RESTRICTED, TeamCluster

SEED = int(os.environ.get("SEED", "1"))
LEVELS = ["NONE", "BACKWARD", "FORWARD", "FULL", "BACKWARD_TRANSITIVE", "FULL_TRANSITIVE"]
USERS = ["a-one", "a-two", "b-one"]


class Protos:
    """`order.proto` imports `common.proto`, which imports `base.proto`. Each has a few traits, of which a change redraws one."""

    def __init__(self, draw: random.Random, directory: str) -> None:
        self.draw, self.directory = draw, directory
        self.traits = {name: {"type": "int32", "case": "", "extra": "", "use": ""} for name in ("base", "common", "order")}

    def change(self) -> None:
        choices = {
            "type": ["int32", "int64", "uint32", "string"],
            "case": ["", "string iban = 3;"],
            "extra": ["", "message Extra{0} {{ bool flag = 1; }}"],
            "use": ["", "{1} part = 4;", "{1} part = 4;", "Extra{1} more = 5;"],
        }
        trait = self.draw.choice(sorted(choices))
        self.traits[self.draw.choice(["base", "common", "common", "order"])][trait] = self.draw.choice(choices[trait])

    def write(self, cluster: TeamCluster) -> None:
        for name, below in (("base", ""), ("common", "base"), ("order", "common")):
            traits = {key: text.format(name.title(), below.title()) for key, text in self.traits[name].items()}
            imports, use = (f'import "{self.directory}/{below}.proto";', traits["use"]) if below else ("", "")
            fields = f"{traits['type']} id = 1; oneof method {{ string card = 2; {traits['case']} }} {use}"
            text = f'syntax = "proto3"; {imports} message {name.title()} {{ {fields} }} {traits["extra"]}'
            cluster.write(f"{self.directory}/{name}.proto", text)

    def snapshot(self) -> dict[str, dict[str, str]]:
        return {name: dict(traits) for name, traits in self.traits.items()}


def check_predicts_register(cluster: TeamCluster, draw: random.Random) -> None:
    outcomes = Counter[tuple[bool, int]]()
    for history in range(8):
        protos, subject = Protos(draw, f"p{history}"), f"t{history}-value"
        accepted = [protos.snapshot()]
        for name in (subject, f"p{history}%2Fcommon.proto", f"p{history}%2Fbase.proto"):
            cluster.http("PUT", f"/config/{name}", body={"compatibility": draw.choice(LEVELS)})
        for _ in range(12):
            protos.write(cluster)
            before, arguments = cluster.versions(), f"{subject} p{history}/order.proto -I ."
            check = cluster.tool(f"schemas check {arguments}", "preview")
            assert cluster.versions() == before
            register = cluster.tool(f"schemas register {arguments}", "ci")
            predicted = re.findall(r"The import (\S+) would be registered as version (\d+)", check.stderr)
            registered = re.findall(r"Registered the import (\S+) as version (\d+)", register.stderr)
            assert check.returncode == register.returncode and (check.returncode or predicted == registered), (check, register)
            outcomes[bool(registered), check.returncode] += 1
            accepted += [] if register.returncode else [protos.snapshot()]
            protos.traits = accepted[-1] if draw.random() < 0.85 else draw.choice(accepted)
            protos.traits = protos.snapshot()
            if draw.random() < 0.1:
                cluster.http("DELETE", f"/subjects/{subject}/versions/latest")
            for _ in range(draw.randint(1, 3)):
                protos.change()
    print(f"  by (an import changed, exit code): {dict(outcomes)}")
    assert len(outcomes) == 4, outcomes


def team_file(draw: random.Random, team: str, directory: str) -> str:
    lines = [line for line in (f'prune = ["User:{team}-"]', "strict = true") if draw.random() < (0.85 if "prune" in line else 0.2)]
    topic = f"{team}.{draw.randint(0, 3)}"
    lines += [f'[topics."{topic}"]', f'retention.ms = "{draw.randint(1, 2)}d"']
    lines += [f"partitions = {draw.choice([2, 2, 2, 3])}"] if draw.random() < 0.2 else []
    for user in USERS:
        is_own = user.startswith(team)
        if draw.random() < (0.7 if is_own else 0.2):
            role, name = draw.choice(["producer", "consumer"]), topic if draw.random() < 0.8 else "other"
            lines += [f"[users.{user}]", f'acls = [{{ role = "{role}", topic = "{name}" }}]']
            lines += ['password.env = "ROUND"'] if draw.random() < (0.6 if is_own else 0.1) else []
            lines += [f"quotas.producer_byte_rate = {draw.randint(1, 2)}000"] if is_own and draw.random() < 0.3 else []
    subject, file = (f"{directory}-value", "order") if team == "a" else (f"{directory}/common.proto", "common")
    if draw.random() < 0.8:
        lines += [f'[schemas."{subject}"]', f'file = "../{directory}/{file}.proto"']
        lines += [f'compatibility = "{draw.choice(LEVELS)}"'] if draw.random() < 0.4 else []
    return "\n".join(lines)


def facts(cluster: TeamCluster, subjects: list[str]) -> set[tuple[Any, ...]]:
    """What the cluster has, in the terms of `facts_of_plan`."""
    exported = cluster.tool("apply --export").stdout
    state = tomllib.loads(exported)
    found: set[tuple[Any, ...]] = {("schema", subject, str(version)) for subject, version in cluster.versions()}
    found |= {("credential", user) for user in re.findall(r"\[users\.(\S+)\]\n# It has a password", exported)}
    for name, topic in state["topics"].items():
        found |= {("topic", name, key, str(topic[key])) for key in ("partitions", "retention.ms") if key in topic}
    for user, access in state["users"].items():
        found |= {("acl", user, operation.upper(), acl.get("topic")) for acl in access.get("acls", []) for operation in acl["operations"]}
        found |= {("quota", user, str(value)) for value in access.get("quotas", {}).values()}
    for subject in subjects:
        level = cluster.http("GET", f"/config/{subject.replace('/', '%2F')}")[1].get("compatibilityLevel")
        found |= {("level", subject, level)} if level else set()
    return found


def facts_of_plan(before: set[tuple[Any, ...]], plan: str) -> set[tuple[Any, ...]]:
    """What the cluster has after the lines of a preview."""
    after = set(before)

    def replace(*fact: str) -> None:
        after.difference_update({old for old in after if old[: len(fact) - 1] == fact[:-1]})
        after.add(fact)

    for line in plan.splitlines():
        match line.replace("User:", "").replace("=", " ").replace(": ", " ").split():
            case ["register", "schema", subject, "version", number, *_]:
                after.add(("schema", subject, number))
            case ["alter", "schema", subject, *_, level]:
                replace("level", subject, level)
            case [("create" | "delete") as verb, "acl", "ALLOW", user, "from", "*", operation, *_, topic]:
                (after.add if verb == "create" else after.remove)(("acl", user, operation, topic))
            case [("create" | "delete") as verb, "credential", user, *_]:
                (after.add if verb == "create" else after.remove)(("credential", user))
            case ["alter", "quota", user, *_, value]:
                replace("quota", user, value)
            case ["delete", "quota", user, _, value]:
                after.remove(("quota", user, value))
            case ["create", topic, *options]:
                for key, value in [("partitions", "1"), *zip(options[::2], options[1::2], strict=True)]:
                    replace("topic", topic, key, value)
            case ["alter", topic, key, *words]:
                replace("topic", topic, key, words[words.index("->") + 1])
            case _:
                assert line.startswith(("write password", "No differences", "Nothing that")), line
    return after


def preview_predicts_run(cluster: TeamCluster, draw: random.Random) -> None:
    """Each run leaves the cluster for the next, and so do the changes of an operator."""
    outcomes = Counter[int]()
    protos = Protos(draw, "q")
    subjects = ["q-value", "q/common.proto"]
    accepted = protos.snapshot()
    for number in range(40):
        password = cluster.environment["ROUND"] = f"round-{number}"
        if draw.random() < 0.3:
            cluster.expect(f"acls --add --allow-principal User:{draw.choice(USERS)} --operation Delete --topic stray")
        if number % 5 != 4:
            protos.traits = {name: dict(traits) for name, traits in accepted.items()}
            protos.change()
            protos.write(cluster)
            for team in "ab":
                cluster.write(f"random/{team}.toml", team_file(draw, team, "q"))
        files = draw.choice(["random", "random", "random/a.toml", "random/b.toml random/a.toml"])
        before = facts(cluster, subjects)
        preview = cluster.tool(f"apply {files} --dry-run", "preview")
        needs_yes = "it needs --yes" in preview.stderr
        assert not needs_yes or "confirm with --yes" in cluster.tool(f"apply {files}", "ci").stderr, preview
        run = cluster.tool(f"apply {files} {'--yes' * needs_yes}", "ci")
        after = facts(cluster, subjects)
        outcomes[preview.returncode] += 1
        assert run.stdout.startswith(preview.stdout) and run.returncode == {0: 0, 4: 0, 1: 1}[preview.returncode], (preview, run)
        assert after == (before if run.returncode else facts_of_plan(before, preview.stdout)), (preview, after ^ before)
        assert (after != before) == (preview.returncode == 4), preview
        named = [] if run.returncode else re.findall(r"write password User:(\S+)", preview.stdout)
        assert named == [user for user in USERS if cluster.logs_in(user, password)], preview
        if run.returncode == 0:
            accepted = protos.snapshot()
            assert cluster.tool(f"apply {files} --dry-run", "preview").returncode == 0, run
    print(f"  previews by exit code: {dict(outcomes)}")
    assert len(outcomes) == 3, outcomes


def predictions(site: Site) -> None:
    print(f"  SEED={SEED}")
    cluster = TeamCluster(site, more=RESTRICTED)
    check_predicts_register(cluster, random.Random(SEED))
    preview_predicts_run(cluster, random.Random(SEED))
