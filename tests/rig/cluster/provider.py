"""A mock OAuth provider on loopback, with a key set and a token endpoint."""
import base64
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Provider:
    """Its token endpoint issues tokens for the subject `app`."""

    def __init__(self, directory: Path, port: int) -> None:
        self.key, self.port, self.url = directory / "provider.key", port, f"http://127.0.0.1:{port}"
        self.issued = 0
        self.server: ThreadingHTTPServer | None = None
        self.replace_key()
        self.start()

    def replace_key(self) -> None:
        subprocess.run(["openssl", "genrsa", "-out", self.key, "2048"], check=True, capture_output=True)
        modulus = subprocess.check_output(["openssl", "rsa", "-in", self.key, "-noout", "-modulus"], text=True).strip().partition("=")[2]
        self.public_key = {"kty": "RSA", "kid": modulus[:16], "e": "AQAB", "n": encode(bytes.fromhex(modulus))}

    def token(self, **claims: object) -> str:
        now = int(time.time())
        parts = [{"alg": "RS256", "kid": self.public_key["kid"]}, {"iss": self.url, "aud": "kafka", "iat": now, "exp": now + 3600} | claims]
        signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
        return f"{signed}.{encode(subprocess.check_output(['openssl', 'dgst', '-sha256', '-sign', self.key], input=signed.encode()))}"

    def start(self) -> None:
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def respond(self, document: dict[str, object]) -> None:
                body = json.dumps(document).encode()
                self.send_response(200)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def do_GET(self) -> None:
                self.respond({"keys": [provider.public_key]})

            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"]))
                provider.issued += 1
                self.respond({"access_token": provider.token(sub="app"), "expires_in": 3600})

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self) -> None:
        if self.server:
            self.server.shutdown()
            self.server.server_close()
            self.server = None
