"""Lists the names that programs use: from the binary, from the generated reference, which tests keep current, and from the sources."""
import contextlib
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from rig.servers import Site

ROOT = Path(__file__).resolve().parents[2]
# The broker's options are in the reference. These components name theirs in the code that reads them.
CONFIGURED = ["client", "streams", "connect*", "console", "http-proxy", "registry", "schema", "security"]
NO_USER_VARIABLE = re.compile(r"KAFKA_PRODUCE|KAFKA_STORAGE_ERROR|MILENA_COMMIT|MILENA_TEST_\w+")
FILE_OR_HOST = re.compile(r"\.(json|txt|properties|proto|rs|js|css|html|svg|lock|tmp|com|so(\.\d)?|dylib)$")


class Offer(NamedTuple):
    subject: str
    member: str


def source(crates: str, files: str = "*") -> str:
    """The product's code, without tests and comments."""
    paths = [path for path in sorted(ROOT.glob(f"crates/{crates}/src/**/{files}.rs")) if "tests" not in str(path.relative_to(ROOT))]
    code = "\n".join(re.split(r"#\[cfg\(test\)\]\n(?:pub\S* )?mod tests \{", path.read_text())[0] for path in paths)
    return re.sub(r"^\s*//.*", "", code, flags=re.MULTILINE)


def reference(page: str) -> str:
    return (ROOT / "docs/reference" / page).read_text()


def found(subject: str, pattern: str, text: str) -> Iterator[Offer]:
    return (Offer(subject, name) for name in re.findall(pattern, text, re.MULTILINE))


def commands(milena: Path) -> Iterator[Offer]:
    """The completion script has the hidden flags, which --help omits. Neither has the hidden aliases or Kafka's program names."""
    script = subprocess.run([milena, "completions", "bash"], check=True, capture_output=True, text=True).stdout
    for command, words in re.findall(r'^ +(milena\w*)\)\n +opts="(.*)"', script, re.MULTILINE):
        path = command.replace("__subcmd__", " ").replace("__", "-")
        if "help" not in path.split():
            yield from (Offer(path, word) for word in words.split() if word[0] not in "<[")
    code = source("tools") + source("cli")
    for aliases in re.findall(r'alias(?:es)?(?: = |\()(\[[^\]]*\]|"[^"]*")', code):
        yield from found("alias", r'"([^"]+)"', aliases)
    yield from found("program name", r'"([a-z][a-z0-9-]+)"', source("tools", "catalog"))


def help_of(milena: Path, command: str, verb: str) -> str | None:
    done = subprocess.run([milena, command, verb, "--help"], capture_output=True, text=True)
    return done.stdout if done.returncode == 0 else None


def verbs(milena: Path, listed: set[Offer], released: set[Offer] | None) -> Iterator[Offer]:
    """The tools rewrite a verb such as `group seek` before they parse it, so the completion script lacks it.

    A verb exists if its help differs from that of an unknown word. Without `released`, this tries each word of the rewriting code.
    """
    if released is None:
        words = set(re.findall(r'"([a-z][a-z-]+)"', source("tools", "words")))
        heads = words | {offer.member for offer in listed if offer.subject == "milena" and offer.member[0] != "-"}
        candidates = {Offer(f"verb of {head}", word) for head in heads - {"help"} for word in words - {"topics"}}
    else:
        candidates = {offer for offer in released if offer.subject.startswith("verb of ")}
    flags = {offer.member for offer in listed}
    for subject in {offer.subject for offer in candidates}:
        command = subject.removeprefix("verb of ")
        unknown = help_of(milena, command, "unknown")
        for verb in (offer.member for offer in candidates if offer.subject == subject):
            text = help_of(milena, command, verb)
            if text and text != unknown:
                yield Offer(subject, verb)
                own = re.findall(r"^ +(?:-\w, )?(--[a-z-]+)", text, re.MULTILINE)
                yield from (Offer(f"milena {command} {verb}", flag) for flag in own if flag not in flags or verb == "seek")


def variables() -> Iterator[Offer]:
    named = found("environment variable", r'"((?:MILENA|KAFKA|PG|MYSQL)[A-Z_]*[A-Z])"', source("*"))
    yield from (offer for offer in named if not NO_USER_VARIABLE.fullmatch(offer.member))


def plugin_options(milena: Path) -> Iterator[Offer]:
    """What a running worker declares for each plugin. A name in the sources could also be part of a message."""
    with tempfile.TemporaryDirectory(prefix="milena-names-") as directory, contextlib.ExitStack() as stack:
        site = Site(milena, Path(directory), stack)
        _, rest = site.worker("milena", site.broker(), "names", {})
        for plugin in rest.call("GET", "/connector-plugins?connectorsOnly=false")[1]:
            yield Offer("connect plugin", plugin["class"])
            keys = rest.call("GET", f"/connector-plugins/{plugin['class']}/config")[1]
            yield from (Offer(f"option of {plugin['class']}", key["name"]) for key in keys)


def options() -> Iterator[Offer]:
    for section in reference("config.md").split("\n## "):
        scope = re.match(r"Options of a (.*)", section)
        yield from found(f"{scope[1] if scope else 'broker'} option", r"^### `(.+)`", section)
    for crates in CONFIGURED:
        # The registry reads its login options through the crate that it shares with the HTTP proxy.
        code = source(crates) + (source("gateway") if crates == "registry" else "")
        dotted = found(f"{crates.rstrip('*')} option or class", r'"([a-z]\w*(?:\.[\w$-]+)+)"', code)
        yield from (offer for offer in dotted if not FILE_OR_HOST.search(offer.member))


def wire_apis() -> Iterator[Offer]:
    for name, first, last in re.findall(r"^\| \d+ \| (\w+) \| (\d+)(?:-(\d+))? \|", reference("protocol.md"), re.MULTILINE):
        yield from (Offer(f"API {name}", str(version)) for version in range(int(first), int(last or first) + 1))


def routes() -> Iterator[Offer]:
    for crate in ("connect", "console"):
        for call in source(crate).split(".route(")[1:]:
            if route := re.match(r'\s*"(/[^"]*)",\s*(.*)', call):
                methods = re.findall(r"\b(get|put|post|patch|delete)\(", route[2])
                yield from (Offer(f"{crate} route", f"{method.upper()} {route[1]}") for method in methods)
    yield from found("console route", r'_PATH: &str = "(/.*)"', source("console"))
    yield from found("broker route", r'"(/\w+)"\) =>', source("broker", "metrics_listener"))
    yield from found("http-proxy route", r'^ +\(("[A-Z]+", "/[^"]*")', source("http-proxy", "route"))
    yield from found("registry route", r'path\(\) == "(/\w+)"', source("registry"))
    for methods, segments in re.findall(r'^ +\(("[A-Z" |]+), \[(.*?)\]\)', source("registry"), re.MULTILINE):
        path = "/".join(segment.strip('"') if segment[0] == '"' else "*" for segment in segments.split(", ") if segment)
        yield from (Offer("registry route", f"{method} /{path}") for method in re.findall("[A-Z]+", methods))


def metrics() -> Iterator[Offer]:
    for name, kind, labels in re.findall(r"^\| `(\w+)` \| (\w+) \|(.*?)\|", reference("metrics.md"), re.MULTILINE):
        yield from (Offer(f"metric {name}", member) for member in (kind, *re.findall(r"\w+", labels)))
    # A metric's name is followed by its help text.
    defined = r'\(\s*"([a-z_]+)",\s*(?:"(?:counter|gauge)",\s*)?"[A-Z0-9][^"]*\."'
    yield from found("connect metric", defined, source("connect*"))
    yield from found("http-proxy metric", defined, source("http-proxy"))
    yield from found("registry metric", defined, source("registry"))
    yield from found("process metric", defined, source("broker", "process"))
    yield from found("metric with Kafka's name", r'"([a-z]+(?:_[a-z]+)+)"', source("broker", "kafka_names"))


def log_events() -> Iterator[Offer]:
    yield from found("log event", r"^(\w+) = \{", (ROOT / "xtask/log-events.toml").read_text())
    yield from found("log event", r'\b(?:info|warn|error)!\((?:[^;"]|"(?:[^"\\]|\\.)*")*?"([a-z0-9_]+)",?\s*\)(?:[;,]?$| \})', source("*"))


def offers(milena: Path, released: set[Offer] | None) -> set[Offer]:
    listed = set(commands(milena))
    of_binary = {*listed, *verbs(milena, listed, released), *plugin_options(milena)}
    return {*of_binary, *variables(), *options(), *wire_apis(), *routes(), *metrics(), *log_events()}
