"""Compiles the previous release's `tests/outside` against this tree's libraries, and runs it.

It calls rustc with the libraries that the workspace has built. A Cargo project outside the workspace would compile all of them again.
"""

import json
import os
import re
import runpy
import shutil
import subprocess
import tempfile
from collections.abc import Collection
from pathlib import Path

from rig import broker
from rig.workspace import ROOT

THIRD_PARTY = ["serde", "serde_json", "tokio"]


def problems(previous: Path, milena: Path, excepted: Collection[str]) -> list[str]:
    """`excepted` has the tests to leave out, as `FILE::FUNCTION` below `tests/outside/tests`."""
    suite = runpy.run_path(str(previous / "tests/outside/run"))
    libraries = list(suite["EXCLUDED"])
    flags = rustc_flags(libraries)
    sasl_address = f"127.0.0.1:{broker.free_port()}"
    server = broker.Milena(milena, suite["SASL_LISTENER"].format(sasl_address))
    found = []
    with server as address, tempfile.TemporaryDirectory(prefix="milena-released-") as scratch:
        tests = Path(shutil.copytree(previous / "tests/outside/tests", Path(scratch, "tests")))
        for test in excepted:
            remove_test(tests, test)
        environment = os.environ | {"BOOTSTRAP_SERVERS": address, "SASL_BOOTSTRAP_SERVERS": sasl_address, "SCRATCH_DIRECTORY": scratch}
        for library in libraries:
            main = tests / library / "main.rs" if (tests / library).is_dir() else tests / f"{library}.rs"
            program = Path(scratch, f"test-{library}")
            if subprocess.run(["rustc", main, "-o", program, *flags], cwd=ROOT, check=False).returncode != 0:
                found.append(f"the previous release's tests of milena-{library} do not compile")
            elif subprocess.run([program, "--quiet"], cwd=scratch, env=environment, check=False).returncode != 0:
                found.append(f"the previous release's tests of milena-{library} fail")
    return found + broker.Milena.wrong


def rustc_flags(libraries: list[str]) -> list[str]:
    """Builds the libraries with the workspace's features, unless they are current."""
    packages = [f"--package=milena-{name}" for name in (*libraries, "anchor")]
    command = ["cargo", "build", "--quiet", "--message-format=json-render-diagnostics", *packages]
    messages = map(json.loads, subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines())
    wanted = {*THIRD_PARTY, *(f"milena_{name}" for name in libraries)}
    # A warning, such as that about a deprecated call, breaks no program.
    flags = ["--test", "--edition=2024", "--cap-lints=allow"]
    for message in messages:
        if message["reason"] == "compiler-artifact" and message["target"]["name"] in wanted and "lib" in message["target"]["kind"]:
            [library] = [Path(name) for name in message["filenames"] if name.endswith(".rlib")]
            [metadata] = [Path(name) for name in message["filenames"] if name.endswith(".rmeta")]
            flags += [f"--extern={message['target']['name']}={library}", f"-Ldependency={metadata.parent}"]
    return flags


def remove_test(tests: Path, test: str) -> None:
    """A test that no longer compiles would otherwise hide the others in its program."""
    name, _, function = test.partition("::")
    file = tests / name
    text, count = re.subn(rf"^(#\[.*\n)+(async )?fn {function}\((.*\n)+?\}}\n", "", file.read_text(), flags=re.MULTILINE)
    if count != 1:
        raise LookupError(f"the previous release has no test {test}; remove its exception")
    file.write_text(text)
