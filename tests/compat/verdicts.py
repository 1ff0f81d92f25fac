#!/usr/bin/env python3
"""Presents the same client certificates and OAuth tokens to Milena and to Kafka, and compares the principals that they assign.

    tests/compat/verdicts.py MILENA

It fails on a difference that the manual does not list, and on a listed one that no longer occurs. Both brokers fetch the key set from a
mock provider on loopback, over HTTPS with a self-signed certificate and through a redirect. A broker reveals a connection's principal
as the owner of a delegation token.
"""
import base64
import json
import os
import re
import signal
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from rig import reference_kafka
from rig.broker import REPOSITORY, Milena, free_port
from security import base64url

CERTIFICATES = REPOSITORY / "crates/security/tests/certificates"
OAUTH = "org.apache.kafka.common.security.oauthbearer"
REFUSED = "refused"
# Kafka admits these and Milena refuses them, as docs/manual/security.md says.
STRICTER = {"certificate sha-1", "certificate rsa-1024", "certificate issuer-rsa-1024", "certificate path-too-long-for-root"}
Json = dict[str, object]


def openssl(*arguments: str | Path, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


class Signer:
    """Signs with the key of one of the test certificates. `width` is the size of an ECDSA coordinate."""

    def __init__(self, name: str, algorithm: str, width: int = 0) -> None:
        self.file, self.algorithm, self.width = CERTIFICATES / f"{name}.pem", algorithm, width

    def modulus(self) -> bytes:
        return bytes.fromhex(openssl("rsa", "-noout", "-modulus", "-in", self.file).decode().partition("=")[2])

    def public_key(self) -> Json:
        if not self.width:
            return {"kty": "RSA", "n": base64url(self.modulus()), "e": "AQAB"}
        point = openssl("pkey", "-pubout", "-outform", "DER", "-in", self.file)[-2 * self.width :]
        curve = {32: "P-256", 66: "P-521"}[self.width]
        return {"kty": "EC", "crv": curve, "x": base64url(point[: self.width]), "y": base64url(point[self.width :])}

    def token(self, key_id: str | None, header: Json | None = None, **changes: object) -> str:
        """A claim whose value is `None` is left out."""
        now = int(time.time())
        claims = {"sub": "admin", "iss": "idp", "aud": "kafka", "iat": now - 60, "exp": now + 3600} | changes
        parts = [{"alg": self.algorithm, "kid": key_id} | (header or {}), claims]
        signed = ".".join(base64url(json.dumps({name: it for name, it in part.items() if it is not None}).encode()) for part in parts)
        padding = ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest"] if self.algorithm.startswith("PS") else []
        signature = openssl("dgst", f"-sha{self.algorithm[2:]}", "-sign", self.file, *padding, data=signed.encode())
        if self.width:
            integers = re.findall(r"INTEGER +:(\w+)", openssl("asn1parse", "-inform", "DER", data=signature).decode())
            signature = b"".join(int(integer, 16).to_bytes(self.width, "big") for integer in integers)
        return f"{signed}.{base64url(signature)}"


RSA, P256, P521 = Signer("rsa-2048", "RS256"), Signer("ordinary", "ES256", 32), Signer("p-521", "ES512", 66)
WEAK = Signer("rsa-1024", "RS256")


def key_set() -> list[Json]:
    rsa = RSA.public_key()
    keys = {
        "rsa": rsa,
        "p256": P256.public_key(),
        "p521": P521.public_key(),
        "weak": WEAK.public_key(),
        "leading-zero": rsa | {"n": base64url(b"\0" + RSA.modulus())},
        "padded": rsa | {"n": base64.urlsafe_b64encode(RSA.modulus()).decode()},
        "standard-base64": rsa | {"n": base64.b64encode(RSA.modulus()).decode()},
        "verify": rsa | {"key_ops": ["verify"]},
        "encrypt": rsa | {"key_ops": ["encrypt"]},
        "use-enc": rsa | {"use": "enc"},
    }
    return [key | {"kid": name} for name, key in keys.items()]


def tokens() -> dict[str, str]:
    now = int(time.time())
    claims: dict[str, Json] = {
        "ordinary": {},
        "subject with a no-break space": {"sub": "admin\u00a0"},
        "subject with an ideographic space": {"sub": "\u3000admin"},
        "subject with ASCII spaces": {"sub": " admin\t"},
        "blank subject": {"sub": " "},
        "no subject": {"sub": None},
        "numeric subject": {"sub": 7},
        "issuer in a list": {"iss": ["idp"]},
        "other issuer": {"iss": "other"},
        "no issuer": {"iss": None},
        "audience in a list": {"aud": ["other", "kafka"]},
        "other audience": {"aud": "other"},
        "no audience": {"aud": None},
        "no iat": {"iat": None},
        "iat as text": {"iat": "1"},
        "future iat": {"iat": now + 600},
        "no exp": {"exp": None},
        "expired within the skew": {"exp": now - 1},
        "expired": {"exp": now - 50},
        "nbf within the skew": {"nbf": now + 20},
        "future nbf": {"nbf": now + 600},
    }
    ordinary = RSA.token("rsa")
    return {
        **{name: RSA.token("rsa", None, **changes) for name, changes in claims.items()},
        **{f"key {name}": RSA.token(name) for name in ("leading-zero", "padded", "standard-base64", "verify", "encrypt", "use-enc")},
        **{algorithm: Signer("rsa-2048", algorithm).token("rsa") for algorithm in ("RS384", "RS512", "PS256", "PS512")},
        "ES256": P256.token("p256"),
        "ES512": P521.token("p521"),
        "RSA of 1024 bits": WEAK.token("weak"),
        "no key id": P521.token(None),
        "unknown key": RSA.token("unknown"),
        "key of another type": RSA.token("p256"),
        "critical header": RSA.token("rsa", {"crit": ["x"], "x": 1}),
        "wrong signature": ordinary.rpartition(".")[0] + "." + RSA.token("rsa", sub="other").rpartition(".")[2],
        "unsigned": RSA.token("rsa", {"alg": "none"}).rpartition(".")[0] + ".",
    }


class Provider(BaseHTTPRequestHandler):
    keys: list[Json]

    def do_GET(self) -> None:
        body = json.dumps({"keys": self.keys}).encode()
        self.send_response(200 if self.path == "/keys" else 301)
        self.send_header("Location", "/keys")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def start_provider(directory: Path) -> str:
    key, certificate = directory / "provider.key", directory / "provider.crt"
    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", "-keyout", key, "-out", certificate)
    context, server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ThreadingHTTPServer(("127.0.0.1", 0), Provider)
    context.load_cert_chain(certificate, key)
    server.socket, Provider.keys = context.wrap_socket(server.socket, server_side=True), key_set()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"https://localhost:{server.server_port}/moved"


def call(connection: socket.socket, key: int, body: bytes) -> bytes:
    """Sends version 1 of a request. Returns the response after its error code, which must be 0."""
    request = struct.pack(">hhih", key, 1, 1, 0) + body
    connection.sendall(struct.pack(">i", len(request)) + request)
    with connection.makefile("rb") as stream:
        response = stream.read(int.from_bytes(stream.read(4), "big"))
    if response[4:6] != b"\0\0":
        raise ConnectionError(f"request {key} failed")
    return response[6:]


def principal(connection: socket.socket) -> str:
    response = call(connection, 38, struct.pack(">iq", 0, 60_000)).removeprefix(b"\0\4User")
    return "User:" + response[2 : 2 + int.from_bytes(response[:2], "big")].decode()


class Listeners:
    """The two secured listeners of one broker."""

    def __init__(self) -> None:
        self.tls, self.oauth = free_port(), free_port()

    def options(self, others: str, directory: Path, provider: str) -> str:
        trust = f'ssl.truststore.type="PEM" ssl.truststore.location="{directory / "provider.crt"}"'
        oauth = {
            "sasl.jaas.config": f'{OAUTH}.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="unused" {trust};',
            "sasl.server.callback.handler.class": f"{OAUTH}.OAuthBearerValidatorCallbackHandler",
        }
        options = {
            "listeners": f"{others},TLS://127.0.0.1:{self.tls},OAUTH://127.0.0.1:{self.oauth}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,TLS:SSL,OAUTH:SASL_PLAINTEXT",
            "delegation.token.secret.key": "secret",
            "ssl.client.auth": "required",
            "ssl.keystore.type": "PKCS12",
            "ssl.keystore.location": REPOSITORY / "crates/security/tests/stores/key.p12",
            "ssl.keystore.password": "store-secret",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": CERTIFICATES / "roots.crt",
            "sasl.enabled.mechanisms": "OAUTHBEARER",
            "sasl.oauthbearer.jwks.endpoint.url": provider,
            "sasl.oauthbearer.jwks.endpoint.refresh.ms": 2000,
            "sasl.oauthbearer.expected.audience": "kafka",
            "sasl.oauthbearer.expected.issuer": "idp",
            **{f"listener.name.oauth.oauthbearer.{name}": value for name, value in oauth.items()},
        }
        return "".join(f"{name}={value}\n" for name, value in options.items())

    def by_certificate(self, file: Path) -> str:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        # OpenSSL would not send the weak certificates otherwise.
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        context.load_cert_chain(file)
        with socket.create_connection(("127.0.0.1", self.tls), 60) as plain:
            try:
                with context.wrap_socket(plain) as connection:
                    return principal(connection)
            except (ConnectionError, ssl.SSLError):
                return REFUSED

    def by_token(self, token: str) -> str:
        message = f"n,,\1auth=Bearer {token}\1\1".encode()
        with socket.create_connection(("127.0.0.1", self.oauth), 60) as connection:
            call(connection, 17, b"\0\x0bOAUTHBEARER")
            try:
                call(connection, 36, struct.pack(">i", len(message)) + message)
                return principal(connection)
            except ConnectionError:
                return REFUSED

    def after_withdrawal(self, token: str) -> str:
        deadline = time.monotonic() + 30
        while (verdict := self.by_token(token)) != REFUSED and time.monotonic() < deadline:
            time.sleep(0.5)
        return verdict


def compare(kafka: Listeners, milena: Listeners) -> int:
    both = (kafka, milena)
    verdicts = {f"certificate {file.stem}": [it.by_certificate(file) for it in both] for file in sorted(CERTIFICATES.glob("*.pem"))}
    verdicts |= {f"token {name}": [it.by_token(token) for it in both] for name, token in tokens().items()}
    Provider.keys = []
    verdicts["token of a withdrawn key"] = [it.after_withdrawal(RSA.token("rsa")) for it in both]
    failures = [name for name in ("certificate ordinary", "token ordinary") if REFUSED in verdicts[name]]
    for name, (of_kafka, of_milena) in verdicts.items():
        is_expected = of_kafka != of_milena == REFUSED if name in STRICTER else of_kafka == of_milena
        failures += [] if is_expected else [name]
        if name in failures or name in STRICTER:
            print(f"{'FAIL' if name in failures else 'documented'} {name}: Kafka {of_kafka!r}, Milena {of_milena!r}")
    for kind in ("certificate", "token"):
        pairs = [pair for name, pair in verdicts.items() if name.startswith(kind)]
        same = [first for first, second in pairs if first == second]
        print(f"{len(pairs)} {kind}s: {len(same) - same.count(REFUSED)} get the same principal, {same.count(REFUSED)} are refused by both")
    return len(failures)


def main(binary: str) -> int:
    with tempfile.TemporaryDirectory(prefix="milena-verdicts-") as name:
        directory, kafka, milena = Path(name), Listeners(), Listeners()
        provider, node = start_provider(directory), directory / "kafka"
        os.environ["JAVA_TOOL_OPTIONS"] = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={provider}"
        reference_kafka.format_node(node, free_port())
        properties = (node / "server.properties").read_text()
        listeners = properties.partition("\nlisteners=")[2].splitlines()[0]
        (node / "server.properties").write_text(properties + kafka.options(listeners, directory, provider))
        reference_kafka.start(node)
        try:
            with Milena(binary, milena.options("PLAINTEXT://ADDRESS", directory, provider)):
                failures = compare(kafka, milena)
        finally:
            reference_kafka.stop(node, signal.SIGKILL)
    return 1 if failures or Milena.wrong else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if sys.argv[1:] else __doc__)
