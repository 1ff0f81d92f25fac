"""What a caller without a login learns or changes on a port, in each protocol that Milena serves."""
import contextlib
import socket
import ssl
import struct
from concurrent.futures import ThreadPoolExecutor

PATHS = ("/metrics", "/ready", "/health", "/subjects", "/schemas", "/topics", "/v3/clusters", "/api/topics", "/connectors")
METADATA = struct.pack(">hhihi", 3, 1, 7, -1, -1)
CREATE_TOPIC = struct.pack(">hhihih8sihiii?", 19, 2, 7, -1, 1, 8, b"stranger", 1, 1, 0, 0, 5000, False)
CREATED = b"stranger\0\0"


def exchange(host: str, port: int, has_tls: bool, request: bytes) -> bytes:
    """Empty if the port refuses the request, and an error if nothing listens."""
    received = b""
    with socket.create_connection((host, port), 2) as plain, contextlib.suppress(OSError):
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        with context.wrap_socket(plain) if has_tls else plain as connection:
            connection.sendall(request)
            while part := connection.recv(1 << 16):
                received += part
    return received


def leaks(host: str, port: int, name: str) -> list[str]:
    """The requests whose response has `name`, such as that of a topic, or that create a topic."""
    requests = {"Metadata": METADATA, "CreateTopics": CREATE_TOPIC}
    requests = {title: struct.pack(">i", len(body)) + body for title, body in requests.items()}
    requests |= {path: f"GET {path} HTTP/1.1\r\nHost: {host}:{port}\r\nConnection: close\r\n\r\n".encode() for path in PATHS}
    attempts = [(title, has_tls) for has_tls in (False, True) for title in requests]
    with ThreadPoolExecutor(len(attempts)) as pool:
        responses = list(pool.map(lambda attempt: exchange(host, port, attempt[1], requests[attempt[0]]), attempts))
    leaked = (attempt for attempt, response in zip(attempts, responses, strict=True) if name.encode() in response or CREATED in response)
    return [f"{title} on {host}:{port}{' with TLS' if has_tls else ''}" for title, has_tls in leaked]
