"""A minimal SASL GSSAPI client on the default ticket cache, which lets a test hold a token back or send it twice."""
import ctypes
import socket
import struct
from ctypes import byref, c_char_p, c_size_t, c_uint32, c_void_p
from functools import cache

SASL_HANDSHAKE, SASL_AUTHENTICATE, API_VERSIONS = 17, 36, 18
SASL_AUTHENTICATION_FAILED = 58


class Buffer(ctypes.Structure):
    _fields_ = (("length", c_size_t), ("value", c_void_p))

    @classmethod
    def of(cls, data: bytes) -> "Buffer":
        """`data` must outlive the result."""
        return cls(len(data), ctypes.cast(c_char_p(data), c_void_p))

    def read(self) -> bytes:
        return ctypes.string_at(self.value, self.length)


@cache
def library() -> ctypes.CDLL:
    return ctypes.CDLL("libgssapi_krb5.so.2")


def call(function: str, *arguments: object) -> None:
    major = getattr(library(), function)(byref(c_uint32()), *arguments)
    assert major == 0, f"{function} returned {major:#x}"


class Context:
    """Like Java's client, it does not ask for mutual authentication."""

    def __init__(self, principal: str) -> None:
        name, self.handle, token, text, integrity = c_void_p(), c_void_p(), Buffer(), principal.encode(), 32
        call("gss_import_name", byref(Buffer.of(text)), None, byref(name))
        call("gss_init_sec_context", None, byref(self.handle), name, None, integrity, 0, None, None, None, byref(token), None, None)
        self.token = token.read()

    def answer(self, offer: bytes, choice: bytes = b"\1\0\0\0") -> bytes:
        layers, answer = Buffer(), Buffer()
        call("gss_unwrap", self.handle, byref(Buffer.of(offer)), byref(layers), None, None)
        assert len(layers.read()) == 4 and layers.read()[0] == 1, layers.read()
        call("gss_wrap", self.handle, 0, 0, byref(Buffer.of(choice)), None, byref(answer))
        return answer.read()


class Connection:
    """A connection after its SaslHandshake."""

    def __init__(self, port: int, handshake_version: int = 1) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), 30)
        self.input = self.socket.makefile("rb")
        assert self.request(SASL_HANDSHAKE, handshake_version, b"\0\6GSSAPI").startswith(b"\0\0")

    def send(self, frame: bytes) -> None:
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)

    def receive(self) -> bytes:
        return self.input.read(struct.unpack(">i", self.input.read(4))[0])

    def request(self, key: int, version: int, body: bytes) -> bytes:
        self.send(struct.pack(">hhih", key, version, 7, -1) + body)
        response = self.receive()
        assert response.startswith(b"\0\0\0\7"), response
        return response[4:]

    def authenticate(self, message: bytes) -> bytes | None:
        """The server's message; `None` if it refuses the login and closes the connection."""
        response = self.request(SASL_AUTHENTICATE, 0, struct.pack(">i", len(message)) + message)
        error, text_length = struct.unpack_from(">hh", response)
        if error:
            assert error == SASL_AUTHENTICATION_FAILED and self.input.read() == b"", response
            return None
        return response[8 + max(text_length, 0):]

    def logs_in(self, context: Context, choice: bytes = b"\1\0\0\0") -> bool:
        offer = self.authenticate(context.token)
        return offer is not None and self.authenticate(context.answer(offer, choice)) == b""


def serve_without_a_key(listener: socket.socket, proof: bytes) -> None:
    """Serves one connection as a broker that claims to accept any ticket."""
    bodies = {
        API_VERSIONS: struct.pack(">hihhh", 0, 1, SASL_AUTHENTICATE, 0, 0),
        SASL_HANDSHAKE: struct.pack(">hi", 0, 0),
        SASL_AUTHENTICATE: struct.pack(">hhi", 0, -1, len(proof)) + proof,
    }
    with listener.accept()[0] as connection, connection.makefile("rb") as requests:
        while size := requests.read(4):
            request = requests.read(int.from_bytes(size))
            response = request[4:8] + bodies[int.from_bytes(request[:2])]
            connection.sendall(struct.pack(">i", len(response)) + response)
