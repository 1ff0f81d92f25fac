#!/usr/bin/env python3
"""Generates JAAS files and SASL options, and compares the logins that Milena and Kafka admit with them.

Each round is one JAAS file and many listeners, all valid for Kafka. Milena must give every login on a listener the same verdict as
Kafka, or refuse that listener's options. It may refuse only options that the generator marks as unsupported.
"""
import argparse
import os
import random
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from rig import is_open, reference_kafka, until
from rig.broker import Milena, free_port
from verdicts import call

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
USERS = ["ann", "Ann", "bob"]
PROPERTY = "from-a-flag"
# How a password is written, and its readings.
PASSWORDS = {
    '"one"': ["one"],
    "two": ["two"],
    '"  padded "': ["padded", "  padded "],
    r'"a\"b\\c"': ['a"b\\c', r"a\"b\\c"],
    r'"\101\t\q"': ["A\tq", "101tq"],
    '"a;b//c/*d"': ["a;b//c/*d", "a"],
    '"päß"': ["päß"],
    '"${open"': ["${open"],
    '""': [],
}
UNSUPPORTED = {'"${secret}"': ["${secret}", PROPERTY], "two\u00a0": ["two", "two\u00a0"]}
ATTEMPTS = sorted({reading for readings in (PASSWORDS | UNSUPPORTED).values() for reading in readings})


@dataclass
class Listener:
    name: str
    section: str = ""
    options: dict[str, str] = field(default_factory=dict)
    may_be_refused: bool = False


def entry(generator: random.Random, extra: str = "") -> str:
    users = [f"user_{generator.choice(USERS)}={generator.choice(list(PASSWORDS))}" for _ in range(generator.randint(1, 3))]
    others = generator.choice(["", 'username="ann" password="one"', '/* user_bob="one" */', "serviceName=kafka"])
    return " ".join([PLAIN, generator.choice(["required", "OPTIONAL", "sufficient"]), others, *users, extra]) + ";"


def generate(generator: random.Random, name: str) -> Listener:
    listener, extra = Listener(name), ""
    if generator.random() < 0.2:
        extra = generator.choice([*(f"user_bob={password}" for password in UNSUPPORTED), 'User_bob="one"'])
        listener.may_be_refused = True
    if extra or generator.random() < 0.7:
        entries = [entry(generator, extra), *(entry(generator) for _ in range(generator.randint(0, 2)))]
        entries += generator.choice([[], [f'{SCRAM} required user_bob="one";'], ['// user_ann="one";']])
        generator.shuffle(entries)
        # Kafka looks for the listener's name in lower case only.
        listener.section = f"{generator.choice([name.lower()] * 3 + [name])}.KafkaServer {{\n" + "\n".join(entries) + "\n};\n"
    elif generator.random() < 0.3:
        listener.section = f"{name.lower()}.KafkaServer {{ }};\n"
    scopes = [f"{name.lower()}.plain", f"{name}.plain", f"{name.lower()}.PLAIN", name.lower()]
    # An option would hide an unsupported section from the check of this listener, although the others share the file.
    for scope in generator.sample(scopes, 0 if extra else generator.choice([0, 0, 1, 1, 2])):
        listener.options[f"listener.name.{scope}.sasl.jaas.config"] = entry(generator)
    if generator.random() < 0.1:
        listener.options[f"listener.name.{name}.sasl.enabled.mechanisms"] = "SCRAM-SHA-256"
        listener.may_be_refused = True
    return listener


class Setup:
    """The files of one broker."""

    def __init__(self, directory: Path, common: Listener, listeners: list[Listener]) -> None:
        self.common, self.listeners, self.ports = common, listeners, {listener.name: free_port() for listener in listeners}
        jaas = directory / "jaas.conf"
        jaas.write_text("".join(listener.section for listener in (common, *listeners)), encoding="utf-8")
        os.environ["JAVA_TOOL_OPTIONS"] = f"-Djava.security.auth.login.config={jaas} -Dsecret={PROPERTY}"

    def properties(self, others: str) -> str:
        protocols = ["PLAINTEXT:PLAINTEXT", "CONTROLLER:PLAINTEXT", *(f"{name}:SASL_PLAINTEXT" for name in self.ports)]
        options = {
            "listeners": ",".join([others, *(f"{name}://127.0.0.1:{port}" for name, port in self.ports.items())]),
            "listener.security.protocol.map": ",".join(protocols),
            **{name: value for listener in (self.common, *self.listeners) for name, value in listener.options.items()},
        }
        return "".join(f"{name}={escaped(value)}\n" for name, value in options.items())

    def admitted(self) -> dict[str, set[tuple[str, str]]]:
        for port in self.ports.values():
            wait_until_open(port)
        logins = [(user, password) for user in USERS for password in ATTEMPTS]
        return {name: {login for login in logins if logs_in(port, *login)} for name, port in self.ports.items()}


def escaped(value: str) -> str:
    return "".join(letter if letter.isascii() else f"\\u{ord(letter):04x}" for letter in value.replace("\\", "\\\\"))


def wait_until_open(port: int) -> None:
    """A broker opens its listeners one after the other."""
    until(f"port {port}", lambda: is_open(f"127.0.0.1:{port}"))


def logs_in(port: int, user: str, password: str) -> bool:
    message = f"\0{user}\0{password}".encode()
    with socket.create_connection(("127.0.0.1", port), 120) as connection:
        try:
            call(connection, 17, b"\0\5PLAIN")
            call(connection, 36, struct.pack(">i", len(message)) + message)
        except ConnectionError:
            return False
    return True


def of_kafka(directory: Path, common: Listener, listeners: list[Listener]) -> dict[str, set[tuple[str, str]]]:
    setup, node = Setup(directory, common, listeners), directory / "kafka"
    reference_kafka.format_node(node, free_port())
    properties = (node / "server.properties").read_text()
    own = properties.partition("\nlisteners=")[2].splitlines()[0]
    (node / "server.properties").write_text(properties + setup.properties(own) + "num.network.threads=1\n")
    reference_kafka.start(node)
    try:
        return setup.admitted()
    finally:
        reference_kafka.stop(node, signal.SIGKILL)


def is_accepted(binary: str, directory: Path, common: Listener, listener: Listener) -> bool:
    file = directory / "check.properties"
    file.write_text(f"log.dirs={directory / 'unused'}\n" + Setup(directory, common, [listener]).properties("PLAINTEXT://127.0.0.1:0"))
    checked = subprocess.run([binary, "server", "--check", file], capture_output=True, text=True, check=False)
    assert checked.returncode == 0 or listener.may_be_refused, f"Milena refuses {listener}: {checked.stderr}"
    return checked.returncode == 0


def run_round(binary: str, directory: Path, generator: random.Random, has_stale_option: bool) -> int:
    """Returns the number of listeners that differ."""
    common = Listener("", f"KafkaServer {{ {entry(generator)} {entry(generator)} }};\n")
    common.options = {"sasl.enabled.mechanisms": "PLAIN", "connection.failed.authentication.delay.ms": "0"}
    if has_stale_option:
        common.options["sasl.jaas.config"] = entry(generator)
    listeners = [generate(generator, f"L{number}") for number in range(30)]
    expected = of_kafka(directory, common, listeners)
    accepted = [listener for listener in listeners if is_accepted(binary, directory, common, listener)]
    setup = Setup(directory, common, accepted)
    with Milena(binary, setup.properties("PLAINTEXT://ADDRESS")):
        found = setup.admitted()
    different = [listener for listener in accepted if found[listener.name] != expected[listener.name]]
    for listener in different:
        print(f"FAIL {listener}\n  with {common}\n  Kafka admits {expected[listener.name]}\n  Milena admits {found[listener.name]}")
    admitted = sum(map(len, found.values()))
    assert admitted > 0, "no login succeeded, so nothing was compared"
    refused = len(listeners) - len(accepted)
    print(f"{len(accepted) - len(different)} listeners agree, with {admitted} admitted logins; Milena refuses {refused}")
    return len(different)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--milena", required=True, metavar="FILE")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--rounds", type=int, default=2)
    arguments = parser.parse_args()
    print(f"# seed {arguments.seed}", flush=True)
    generator, failures = random.Random(arguments.seed), 0
    for number in range(arguments.rounds):
        with tempfile.TemporaryDirectory(prefix="milena-jaas-") as directory:
            failures += run_round(arguments.milena, Path(directory), generator, has_stale_option=number % 2 == 0)
    return 1 if failures or Milena.wrong else 0


if __name__ == "__main__":
    sys.exit(main())
