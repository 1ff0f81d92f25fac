"""Runs the recorded cases with Milena's own tools, and decides whether their output matches that of Kafka's.

Compared exactly: the exit code, standard output, the lines of standard error that scripts parse, and the names of Kafka's exceptions.
Help, warnings and explanations are in our own words, so the comparison only requires that we print one wherever Kafka does.
Where Kafka prints in the order of a hash table, both sides are sorted.

differences.txt has the cases in which our tools deliberately behave differently, with the reason and the output to expect instead.
"""

import pathlib
import re
import subprocess
import time

DIFFERENCES = pathlib.Path(__file__).resolve().parent / "differences.txt"
# Lines of standard error that are an interface.
PARSED = r"Processed a total of \d+ messages|(?:Consumer|Share) group '.*' (?:has no active members|is not empty)\."
# Kafka's advice that does not apply to our tools.
IRRELEVANT = r"The consumer rebalance protocol \(KIP-848\).*|WARNING: Due to limitations in metric names.*"
# Kafka prints these warnings to standard output. Ours go to standard error, where they cannot be mistaken for data.
WARNINGS = r"(?i:warning|warn): .*|Option --\S+ is deprecated.*| `metadata` flag is deprecated.*"
EXPLANATIONS = [
    (r"^Error: (?!Deletion of some).*", "Error: [words]"),
    (r"^(\S+ +Error:|\* Group .* could not be deleted due to:) .*", r"\1 [words]"),
    (r"^(The regular expression .* is invalid:) .*", r"\1 [words]"),
    (r"( payload: Error at \d+, skipping\.) .*", r"\1 [words]"),
    # The first line of a stack trace.
    (r"^(java|org\.apache)\.\S+Exception.*\n?", ""),
    (r"\(Milena \d[^)]*\)$", "(Milena VERSION)"),
    # Kafka omits this line end.
    (r"(?<=moves are active\.)(?=Clearing)", "\n"),
    # Which API is last depends on the lines that are masked.
    (r"^(\t\w+\(\d+\): .*\])$", r"\1,"),
]


class Links:
    """Runs tools through the links that `milena install-links` creates."""

    def __init__(self, binary: pathlib.Path, folder: str, seconds: float, pause: float) -> None:
        """`pause` follows each command: Apache Kafka applies a change shortly after it has acknowledged it."""
        self.folder, self.seconds, self.pause = folder, seconds, pause
        self.directory = pathlib.Path(folder) / "bin"
        subprocess.run([binary, "install-links", self.directory], check=True, stdout=subprocess.DEVNULL)

    def command(self, name: str) -> list[str]:
        return [str(self.directory / f"{name}.sh")]

    def run(self, name: str, arguments: list[str], given: str) -> tuple[str, str, str]:
        """Returns the exit code, standard output and standard error."""
        command = [*self.command(name), *arguments]
        done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=self.seconds, cwd=self.folder)
        time.sleep(self.pause)
        return str(done.returncode), done.stdout, done.stderr

    def end(self) -> None:
        """Nothing runs between commands."""


def differences() -> dict[str, tuple[str, str]]:
    """The reason and the expected text, by case name."""
    blocks = (block.strip("\n").split("\n", 2) for block in re.split(r"^\$ ", DIFFERENCES.read_text(), flags=re.M)[1:])
    return {name: (reason.removeprefix("# "), expected) for name, reason, expected in blocks}


def comparable(kafka: str, ours: str) -> tuple[str, str]:
    """Reduces the two outputs of a case to texts that are equal if ours is right."""
    wanted = set(re.findall(r"org\.apache\.kafka\.common\.errors\.(\w+)", kafka))
    must_explain = explains(kafka)

    def reduce(text: str) -> str:
        code, out, err = sections(text)
        facts = [line for line in err.split("\n") if re.fullmatch(PARSED, line) or "panicked" in line]
        facts += [f"[{name}]" for name in sorted(wanted) if f"org.apache.kafka.common.errors.{name}" in text]
        facts += ["[a warning or an explanation]"] if must_explain and explains(text) else []
        return "\n".join([code, "-- stdout", data(out) if text is kafka else in_order(explained(out)), "-- facts", *facts])

    return reduce(kafka), reduce(ours)


def sections(text: str) -> tuple[str, str, str]:
    found = re.fullmatch(r"(exit [^\n]*)(?:\n-- stdout\n(.*?))?(?:\n-- stderr\n(.*))?", text, flags=re.S)
    assert found, text
    return found[1], found[2] or "", found[3] or ""


def explains(text: str) -> bool:
    _, out, err = sections(text)
    lines = [line for line in err.split("\n") if line and not re.fullmatch(f"{PARSED}|{IRRELEVANT}", line)]
    on_stdout = (line for line in out.split("\n") if not re.fullmatch(IRRELEVANT, line))
    return bool(lines) or any(re.fullmatch(rf"{WARNINGS}|Error\b.*", line) for line in on_stdout)


def data(out: str) -> str:
    """Kafka's standard output without its warnings."""
    out = re.sub(r"^\nWarn: .*\n", "", out, flags=re.M)
    return in_order(explained(re.sub(rf"^(?:{WARNINGS}|{IRRELEVANT})$\n?", "", out, flags=re.M)))


def explained(out: str) -> str:
    for pattern, replacement in EXPLANATIONS:
        out = re.sub(pattern, replacement, out, flags=re.M)
    return out.rstrip("\n")


def in_order(out: str) -> str:
    """Sorts topics, their options, quotas, lists of partitions, and the rows of an offset reset."""
    out = re.sub(r"(?<=\tConfigs: ).*", lambda found: ",".join(sorted(found[0].split(","))), out)
    out = re.sub(r"(?<=elected for partitions ).*", lambda found: ", ".join(sorted(found[0].split(", "))), out)
    out = re.sub(r"(?m)(?:^Topic: \S+ Partition: \d+ Offset: \d+\n)+", lambda found: "".join(sorted(found[0].splitlines(True))), out)
    if re.match(r"\t?Topic: ", out):
        # Stable, so the order within a topic is still compared.
        return "\n".join(sorted(out.split("\n"), key=lambda line: line.split()[1]))
    if out.startswith("Quota configs for "):
        return "\n".join(sorted(out.split("\n")))
    rows = r"(?<=NEW-OFFSET\n)(?s:.*)|\A(?:[\w.-]+,\d+,\d+\n?)+\Z"
    return re.sub(rows, lambda found: "\n".join(sorted(found[0].split("\n"))), out)


def acls_in_order(out: str) -> str:
    """Sorts the resources of kafka-acls and the entries of each, and the operations that an error lists."""
    out = re.sub(r"(?<=only supports operations \[).*(?=\])", lambda found: ", ".join(sorted(found[0].split(", "))), out)
    if not re.search(r"^(Adding|Current) ACLs|^Acl \(", out, flags=re.M):
        return out
    blocks = (re.split(r"\n ?(?=\t)", block.rstrip("\n")) for block in re.split(r"\n+(?=\S)", out))
    return "\n".join(sorted("\n".join([head.rstrip(), *sorted(entries)]) for head, *entries in blocks))
