#!/usr/bin/env python3
"""Generates listeners with SCRAM, OAUTHBEARER and PLAIN, and compares the logins that Milena and Kafka admit with them.

A listener has random mechanisms, JAAS entries in the file or in options, and token checks at random prefixes. Every login is tried with
every mechanism. Milena must give each the same verdict as Kafka. `jaas_verdicts.py` covers the syntax of the entries.
"""
import argparse
import base64
import hashlib
import hmac
import json
import os
import random
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from pathlib import Path

from jaas_verdicts import PLAIN, SCRAM, Listener, Setup, wait_until_open
from rig import reference_kafka, until
from rig.broker import Milena, free_port
from verdicts import OAUTH, RSA, call

HASHES = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
MECHANISMS = ["PLAIN", *HASHES, "OAUTHBEARER"]
STORED = {"ann": "SCRAM-SHA-256", "bob": "SCRAM-SHA-512"}
# SCRAM must ignore the passwords of JAAS entries, and PLAIN the stored ones.
LOGINS = [(user, password) for user in ("ann", "Ann", "bob") for password in ("stored", "entry")]
ENTRIES = {
    "PLAIN": [f'{PLAIN} required user_ann="entry";', f'{PLAIN} optional user_bob="entry";'],
    "SCRAM": [f"{SCRAM} required;", f'{SCRAM} required username="ann" password="entry";', f'{SCRAM} sufficient user_bob="entry";'],
    "OAUTHBEARER": [f'{OAUTH}.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="unused";'],
}
CHECKS = {"expected.audience": ["kafka", "other", "other, third"], "expected.issuer": ["idp", "other"], "sub.claim.name": ["sub", "name"]}
Verdicts = dict[str, set[str]]


def token_checks(generator: random.Random, prefix: str, chance: float) -> dict[str, str]:
    return {f"{prefix}sasl.oauthbearer.{name}": generator.choice(values) for name, values in CHECKS.items() if generator.random() < chance}


def generate(generator: random.Random, name: str) -> Listener:
    listener, prefix = Listener(name), f"listener.name.{name.lower()}."
    enabled = generator.sample(MECHANISMS, generator.randint(1, 3))
    listener.options[f"{prefix}sasl.enabled.mechanisms"] = ",".join(enabled)
    in_file = []
    for mechanism in MECHANISMS:
        entry = generator.choice(ENTRIES["SCRAM" if mechanism in HASHES else mechanism])
        # An entry of a mechanism that is not enabled must admit nobody.
        if mechanism not in enabled and generator.random() < 0.6:
            continue
        # Kafka's OAUTHBEARER needs a context with no other entry.
        if mechanism == "OAUTHBEARER" or generator.random() < 0.5:
            listener.options[f"{prefix}{mechanism.lower()}.sasl.jaas.config"] = entry
        else:
            in_file.append(entry)
    generator.shuffle(in_file)
    listener.section = f"{name.lower()}.KafkaServer {{ {' '.join(in_file)} }};\n" if in_file else ""
    listener.options[f"{prefix}oauthbearer.sasl.server.callback.handler.class"] = f"{OAUTH}.OAuthBearerValidatorCallbackHandler"
    listener.options |= token_checks(generator, prefix, 0.3) | token_checks(generator, f"{prefix}oauthbearer.", 0.3)
    return listener


def tokens() -> dict[str, str]:
    signed = {
        f"aud={audience} iss={issuer} {claim}": RSA.token("rsa", None, **{"aud": audience, "iss": issuer, "sub": None, claim: "ann"})
        for audience in ("kafka", "third", None)
        for issuer in ("idp", "other")
        for claim in ("sub", "name")
    }
    return signed | {"unsigned": RSA.token("rsa", {"alg": "none"}).rpartition(".")[0] + "."}


def exchange(connection: socket.socket, message: str) -> str:
    """Sends one SASL message. The response has an error message, the server's bytes and a lifetime."""
    response = call(connection, 36, struct.pack(">i", len(message)) + message.encode())
    response = response[2 + max(0, struct.unpack_from(">h", response)[0]) :]
    return response[4 : 4 + struct.unpack_from(">i", response)[0]].decode()


def scram(connection: socket.socket, digest: str, user: str, password: str) -> None:
    first = f"n={user},r=nonce"
    challenge = exchange(connection, f"n,,{first}")
    fields = dict(field.split("=", 1) for field in challenge.split(","))
    salted = hashlib.pbkdf2_hmac(digest, password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
    key = hmac.digest(salted, b"Client Key", digest)
    last = f"c=biws,r={fields['r']}"
    signature = hmac.digest(hashlib.new(digest, key).digest(), f"{first},{challenge},{last}".encode(), digest)
    exchange(connection, f"{last},p={base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()}")


def logs_in(port: int, mechanism: str, user: str, secret: str) -> bool:
    with socket.create_connection(("127.0.0.1", port), 120) as connection:
        try:
            call(connection, 17, struct.pack(">h", len(mechanism)) + mechanism.encode())
            if mechanism in HASHES:
                scram(connection, HASHES[mechanism], user, secret)
                return True
            # A refused token gets a challenge with the error.
            return exchange(connection, f"\0{user}\0{secret}" if mechanism == "PLAIN" else f"n,,\1auth=Bearer {secret}\1\1") == ""
        except ConnectionError:
            return False


def admitted(binary: str, address: str, setup: Setup, bearers: dict[str, str]) -> Verdicts:
    for port in setup.ports.values():
        wait_until_open(port)
    for user, mechanism in STORED.items():
        alter = [binary, "configs", "-b", address, "--alter", "--user", user, "--add-config", f"{mechanism}=[password=stored]"]
        subprocess.run(alter, check=True, stdout=subprocess.DEVNULL)
    # A broker applies the credentials in order, a moment after the controller.
    until("the stored credentials", lambda: logs_in(setup.ports["SCRAM"], STORED["bob"], "bob", "stored"), interval=0.1)
    attempts = {f"{mechanism} {user} {password}": (mechanism, user, password) for mechanism in MECHANISMS[:3] for user, password in LOGINS}
    attempts |= {f"OAUTHBEARER {name}": ("OAUTHBEARER", "", token) for name, token in bearers.items()}
    return {name: {label for label, attempt in attempts.items() if logs_in(port, *attempt)} for name, port in setup.ports.items()}


def run_round(binary: str, directory: Path, generator: random.Random) -> int:
    """Returns the number of listeners that differ."""
    keys = directory / "keys.json"
    keys.write_text(json.dumps({"keys": [RSA.public_key() | {"kid": "rsa"}]}))
    common = Listener("", f"KafkaServer {{ {SCRAM} required; }};\n", token_checks(generator, "", 1))
    common.options |= {"sasl.enabled.mechanisms": "SCRAM-SHA-512", "sasl.oauthbearer.jwks.endpoint.url": keys.as_uri()}
    common.options["connection.failed.authentication.delay.ms"] = "0"
    listeners, bearers = [Listener("SCRAM"), *(generate(generator, f"L{number}") for number in range(24))], tokens()

    setup, node = Setup(directory, common, listeners), directory / "kafka"
    os.environ["JAVA_TOOL_OPTIONS"] += f" -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={keys.as_uri()}"
    reference_kafka.format_node(node, free_port())
    properties = (node / "server.properties").read_text()
    own = properties.partition("\nlisteners=")[2].splitlines()[0]
    (node / "server.properties").write_text(properties + setup.properties(own) + "num.network.threads=1\n")
    reference_kafka.start(node)
    try:
        expected = admitted(binary, (node / "address").read_text(), setup, bearers)
    finally:
        reference_kafka.stop(node, signal.SIGKILL)
    setup = Setup(directory, common, listeners)
    with Milena(binary, setup.properties("PLAINTEXT://ADDRESS")) as address:
        found = admitted(binary, address, setup, bearers)

    different = [listener for listener in listeners if found[listener.name] != expected[listener.name]]
    for listener in different:
        ours, theirs = found[listener.name], expected[listener.name]
        print(f"FAIL {listener}\n  with {common}\n  only Kafka admits {theirs - ours}\n  only Milena admits {ours - theirs}")
    counts = {mechanism: sum(label.startswith(mechanism) for labels in found.values() for label in labels) for mechanism in MECHANISMS}
    assert all(counts.values()), f"a mechanism admitted nobody, so it was not compared: {counts}"
    print(f"{len(listeners) - len(different)} of {len(listeners)} listeners agree; admitted logins: {counts}")
    return len(different)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--milena", required=True, metavar="FILE")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    arguments = parser.parse_args()
    print(f"# seed {arguments.seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="milena-mechanisms-") as directory:
        failures = run_round(arguments.milena, Path(directory), random.Random(arguments.seed))
    return 1 if failures or Milena.wrong else 0


if __name__ == "__main__":
    sys.exit(main())
