"""Compares the results of Kafka's tests with the list of known failures."""
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path

NO_METHOD = "-"
# How the summary counts a listed failure of each kind.
KINDS = {"documented": "differ by choice", "n/a": "not applicable", "racy": "depend on timing", "open": "known faults"}
STATUSES = {"passed": "passed", "failed": "FAILED", "n/a": "not applicable", "no-broker": "without a broker", "disabled": "disabled"}


@dataclass(frozen=True)
class Result:
    test_class: str
    method: str
    variant: str
    status: str
    message: str

    @property
    def test(self) -> str:
        return f"{self.test_class}#{self.method}"


@dataclass(frozen=True)
class Known:
    kind: str
    # A part of the failure's message.
    words: str


Listed = dict[str, list[Known]]


def rows_of(path: Path) -> list[str]:
    return [line for line in path.read_text().splitlines() if line.strip() and not line.startswith("#")]


def read_known(path: Path) -> Listed:
    listed = defaultdict(list)
    for row in rows_of(path):
        test, kind, words, reason = row.split("\t")
        if kind not in KINDS or not words or not reason:
            raise ValueError(f"{path.name}: {test} needs one of the kinds {list(KINDS)}, a part of its message, and a reason")
        listed[test].append(Known(kind, words))
    return dict(listed)


def read_results(path: Path) -> list[Result]:
    """The last result of each variant of each test."""
    rows = (line.split("\t") for line in path.read_text().splitlines())
    results = (Result(test_class, method, variant, status, message) for test_class, method, variant, status, _, message in rows)
    return list({(result.test, result.variant): result for result in results}.values())


def explanation(result: Result, listed: Listed) -> Known | None:
    return next((known for known in listed.get(result.test, []) if known.words in result.message), None)


def unlisted(results: list[Result], listed: Listed) -> list[Result]:
    return [result for result in results if result.status == "failed" and not explanation(result, listed)]


def outdated(results: list[Result], listed: Listed, is_whole: bool) -> list[str]:
    """The listed tests of which no variant has failed. After a whole run, that includes those that have not run."""
    ran = {result.test for result in results}
    failed = {result.test for result in results if result.status == "failed"}
    must_fail = (test for test, rows in listed.items() if any(known.kind != "racy" for known in rows))
    return sorted(test for test in must_fail if test not in failed and (is_whole or test in ran))


def summary(results: list[Result], listed: Listed) -> str:
    def label(result: Result) -> str:
        known = explanation(result, listed) if result.status == "failed" else None
        return KINDS[known.kind] if known else STATUSES[result.status]

    return ", ".join(f"{count} {name}" for name, count in Counter(map(label, results)).most_common())
