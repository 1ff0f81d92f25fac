#!/usr/bin/env python3
"""Logs in to Milena with Kafka's Java client, by every SASL mechanism and every kind of key store.

    tests/compat/security.py MILENA

It starts one broker, a mock identity provider on loopback, and one JVM that runs java/Logins.java.
"""
import base64
import json
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from rig.broker import REPOSITORY, Milena, free_port
from rig.packages import JAVA, class_path

STORES = REPOSITORY / "crates/security/tests/stores"
# The identity provider signs with the test certificate's RSA key.
KEY = [str(STORES / "encrypted.pem"), "-passin", "pass:key-secret"]
STORE_OPTIONS = {
    "JKS": {
        "ssl.keystore.location": STORES / "key.jks",
        "ssl.keystore.password": "st\\u00f6re-secret",
        "ssl.key.password": "key-secret",
        "ssl.truststore.location": STORES / "trust.jks",
    },
    "PKCS12": {
        "ssl.keystore.location": STORES / "key.p12",
        "ssl.keystore.password": "store-secret",
        "ssl.truststore.location": STORES / "trust.p12",
        "ssl.truststore.password": "store-secret",
    },
    "PEM": {"ssl.keystore.location": STORES / "encrypted.pem", "ssl.key.password": "key-secret",
            "ssl.truststore.location": STORES / "ca.pem"},
}


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class IdentityProvider(BaseHTTPRequestHandler):
    """Serves the key set, and tokens whose audience is the requested scope."""

    def do_GET(self) -> None:
        modulus = subprocess.check_output(["openssl", "rsa", "-noout", "-modulus", "-in", *KEY], text=True).strip().partition("=")[2]
        self.respond({"keys": [{"kty": "RSA", "kid": "1", "use": "sig", "n": base64url(bytes.fromhex(modulus)), "e": "AQAB"}]})

    def do_POST(self) -> None:
        audience = self.rfile.read(int(self.headers["Content-Length"])).decode().rpartition("scope=")[2]
        now = int(time.time())
        claims = {"sub": "oauth-user", "iss": "idp", "aud": audience, "scope": "all", "iat": now, "exp": now + 3600}
        parts = [{"alg": "RS256", "kid": "1"}, claims]
        signed = ".".join(base64url(json.dumps(part).encode()) for part in parts)
        signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", *KEY], input=signed.encode())
        self.respond({"access_token": f"{signed}.{base64url(signature)}", "expires_in": 3600})

    def respond(self, document: object) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def log_message(self, *_: object) -> None:
        pass


def broker_options(ports: dict[str, int], provider: str) -> str:
    options: dict[str, object] = {
        "listeners": ",".join(["PLAINTEXT://ADDRESS", *(f"{name}://localhost:{port}" for name, port in ports.items())]),
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,JKS:SSL,PKCS12:SSL,PEM:SSL,SASL:SASL_SSL",
        "ssl.client.auth": "required",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
        "listener.name.sasl.plain.sasl.jaas.config": 'org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";',
        "listener.name.sasl.sasl.oauthbearer.jwks.endpoint.url": provider,
        "listener.name.sasl.sasl.oauthbearer.expected.audience": "kafka",
        "listener.name.sasl.sasl.oauthbearer.expected.issuer": "idp",
        "connections.max.reauth.ms": 3000,
        "delegation.token.secret.key": "secret",
    }
    for listener, kind in {"jks": "JKS", "pkcs12": "PKCS12", "pem": "PEM", "sasl": "PKCS12"}.items():
        store = {"ssl.keystore.type": kind, "ssl.truststore.type": kind, **STORE_OPTIONS[kind]}
        options |= {f"listener.name.{listener}.{name}": value for name, value in store.items()}
    return "".join(f"{name}={value}\n" for name, value in options.items())


def main(milena: str) -> int:
    server = HTTPServer(("127.0.0.1", 0), IdentityProvider)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    provider = f"http://127.0.0.1:{server.server_port}/"
    ports = {name: free_port() for name in (*STORE_OPTIONS, "SASL")}
    java = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", class_path("kafka-tools", JAVA)]
    properties = {"stores": STORES, "provider": provider, "org.apache.kafka.sasl.oauthbearer.allowed.urls": provider, **ports}
    java += [f"-D{name}={value}" for name, value in properties.items()]
    with Milena(milena, broker_options(ports, provider)):
        status = subprocess.run([*java, Path(__file__).parent / "java/Logins.java"], check=False, timeout=300).returncode
    return status or len(Milena.wrong)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if sys.argv[1:] else __doc__)
