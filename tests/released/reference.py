"""Finds the options, metrics, routes and log events that the previous release's documentation lists, and that this tree lacks.

The same functions read both trees: the generated reference, which tests keep current, and the sources of what has no generated page.
"""

import re
from collections.abc import Iterator
from pathlib import Path

# The broker's options are in the generated reference. These components name theirs in the code that reads them.
CONFIGURED = ["client", "streams", "connect*", "console", "http-proxy", "registry", "schema", "security"]


def missing(previous: Path, current: Path) -> tuple[set[str], int]:
    """Also returns how many names it has compared. Each name has the form `KIND: NAME`."""
    pages = [page for part in ("manual", "reference") for page in sorted((previous / "docs" / part).glob("*.md"))]
    words = {word.rstrip(".") for page in pages for word in re.findall(r"[\w./*-]+", page.read_text())}
    # The tables of Connect's metrics leave out their prefix.
    words |= {f"milena_connect_{word}" for word in words}
    listed = set(documented_in_full(previous))
    listed |= {name for name in documented_in_part(previous) if name.split()[-1] in words}
    return listed - {*documented_in_full(current), *documented_in_part(current)}, len(listed)


def documented_in_full(root: Path) -> Iterator[str]:
    """The documentation lists all of these, or refers to the API of Kafka or Confluent for them."""
    for section in page(root, "config.md").split("\n## "):
        scope = re.match(r"Options of a (.*)", section)
        # An option has a heading, or stands in the first cell of a row.
        labels = " ".join(re.findall(r"^(?:###|\|) (`[^|\n]+)", section, re.MULTILINE))
        yield from (f"{scope[1] if scope else 'broker'} option: {name}" for name in re.findall(r"`(.+?)`", labels))
    for name, kind, labels in matches(r"^\| `(\w+)` \| (\w+) \|(.*?)\|", page(root, "metrics.md")):
        yield f"{kind}: {name}"
        yield from (f"label of {name}: {label}" for label in re.findall(r"\w+", labels))
    for name, first, last in matches(r"^\| \d+ \| (\w+) \| (\d+)(?:-(\d+))? \|", page(root, "protocol.md")):
        yield from (f"version of {name}: {version}" for version in range(int(first), int(last or first) + 1))
    yield from found("log event", r"^\| `(\w+)` \|", page(root, "log-events.md"))
    yield from found("metric with Kafka's name", r'"([a-z]+(?:_[a-z]+)+)"', source(root, "*", "kafka_names"))
    yield from found("broker route", r'"(/\w+)"\) =>', source(root, "*", "metrics_listener"))
    yield from routes(root, "connect")
    for method, path in matches(r'^ +\("([A-Z]+)", "(/[^"]*)"', source(root, "http-proxy", "route")):
        yield f"http-proxy route: {method} {path}"
    registry = source(root, "registry")
    yield from found("registry route", r'path\(\) == "(/\w+)"', registry)
    for methods, segments in matches(r'^ +\(("[A-Z" |]+), \[(.*?)\]\)', registry):
        path = "/".join(segment.strip('"') if segment[0] == '"' else "*" for segment in segments.split(", ") if segment)
        yield from (f"registry route: {method} /{path}" for method in re.findall("[A-Z]+", methods))


def documented_in_part(root: Path) -> Iterator[str]:
    """One of these counts only if a page has its last word."""
    for crates in CONFIGURED:
        # The registry reads its login options through the crate that it shares with the HTTP proxy.
        code = source(root, crates) + (source(root, "gateway") if crates == "registry" else "")
        yield from found(f"{crates.rstrip('*')} option", r'"([a-z]\w*(?:\.[\w$*-]+)+)"', code)
    yield from found("environment variable", r'"((?:MILENA|KAFKA|PG|MYSQL)[A-Z_]*[A-Z])"', source(root, "*"))
    # A metric's name is followed by its help text.
    defined = r'\(\s*"([a-z_]+)",\s*(?:"(?:counter|gauge)",\s*)?"[A-Z0-9][^"]*\."'
    for crates in ("connect*", "http-proxy", "registry"):
        yield from found(f"{crates.rstrip('*')} metric", defined, source(root, crates))
    yield from routes(root, "console")
    yield from found("console route", r'_PATH: &str = "(/.*)"', source(root, "console"))
    yield from found("log event", r'\binfo!\((?:[^;"]|"(?:[^"\\]|\\.)*")*?"([a-z0-9]+(?:_[a-z0-9]+)+)",?\s*\)', source(root, "*"))


def routes(root: Path, crate: str) -> Iterator[str]:
    for path, handlers in matches(r'\.route\(\s*"(/[^"]*)",\s*(.*)', source(root, crate)):
        yield from (f"{crate} route: {method.upper()} {path}" for method in re.findall(r"\b(get|put|post|patch|delete)\(", handlers))


def page(root: Path, name: str) -> str:
    return (root / "docs/reference" / name).read_text()


def source(root: Path, crates: str, files: str = "*") -> str:
    """The product's code, without tests and comments."""
    paths = [path for path in sorted(root.glob(f"crates/{crates}/src/**/{files}.rs")) if "tests" not in str(path.relative_to(root))]
    code = "\n".join(re.split(r"#\[cfg\(test\)\]\n(?:pub\S* )?mod tests \{", path.read_text())[0] for path in paths)
    return re.sub(r"^\s*//.*", "", code, flags=re.MULTILINE)


def found(kind: str, pattern: str, text: str) -> Iterator[str]:
    return (f"{kind}: {name}" for (name,) in matches(pattern, text))


def matches(pattern: str, text: str) -> list[tuple[str, ...]]:
    """A pattern that matches nothing would hide the removal of its names in the next release."""
    groups = [match.groups("") for match in re.finditer(pattern, text, re.MULTILINE)]
    if not groups:
        raise LookupError(f"nothing matches {pattern}; adapt {Path(__file__).name} to the code")
    return groups
