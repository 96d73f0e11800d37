"""TLS handshakes with a listener, or with a keystore that is not installed yet."""

import base64
import re
import socket
import ssl
import tempfile
from contextlib import contextmanager
from typing import Callable, ContextManager, Iterator, List, NamedTuple, Optional, Tuple

HANDSHAKE_SECONDS = 10
MAX_RECEIVED_BYTES = 1 << 20
# OpenSSL's X509_V_FLAG_PARTIAL_CHAIN and X509_V_FLAG_NO_CHECK_TIME, and its X509_V_ERR_CERT_REVOKED.
ANY_ANCHOR = 0x80000
ANY_TIME = 0x200000
REVOKED = 23
# The type of a TLS record, and of a message in it.
HANDSHAKE = 22
CERTIFICATE = 11

# Sends bytes to a server, and returns the next bytes from it.
Exchange = Callable[[bytes], bytes]
# Opens a connection.
Server = Callable[[], ContextManager[Exchange]]
# Certificates in DER, the server's own first.
Chain = List[bytes]


class Handshake(NamedTuple):
    leaf: Optional[bytes]
    received: bytes
    error: Optional[Exception]


def at_address(host: str, port: int) -> Server:
    @contextmanager
    def connect() -> Iterator[Exchange]:
        with socket.create_connection((host, port), HANDSHAKE_SECONDS) as connection:

            def exchange(sent: bytes) -> bytes:
                connection.sendall(sent)
                return connection.recv(MAX_RECEIVED_BYTES)

            yield exchange

    return connect


def in_memory(keystore: str) -> Optional[Server]:
    """A server with this keystore, or None unless it is a PEM file with an unencrypted key."""
    context = _context(ssl.PROTOCOL_TLS_SERVER)
    try:
        with _file(keystore) as path:
            context.load_cert_chain(path, password="")
    except ssl.SSLError:
        return None

    @contextmanager
    def connect() -> Iterator[Exchange]:
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        server = context.wrap_bio(incoming, outgoing, server_side=True)

        def exchange(sent: bytes) -> bytes:
            incoming.write(sent)
            try:
                server.do_handshake()
            except ssl.SSLWantReadError:
                pass
            return outgoing.read()

        yield exchange

    return connect


def presented(server: Server) -> Tuple[Chain, bool]:
    """The certificates that a server presents, and whether those after the first are known."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    # Python returns only the first certificate, and none if the server demands one from the client. Before
    # TLS 1.3, all of them are readable on the wire.
    context.options |= ssl.OP_NO_TLSv1_3
    chain = _chain_in(_shake(server, context, "").received)
    if chain:
        return chain, True
    context.options &= ~ssl.OP_NO_TLSv1_3
    leaf = _shake(server, context, "").leaf
    return [leaf] if leaf else [], False


def rejection(server: Server, anchors: Optional[Chain], flags: int, name: str = "") -> str:
    """Why a client rejects the server's certificate, if it does. None stands for the system's CAs."""
    context = _verifying(anchors, flags)
    context.check_hostname = bool(name)
    error = _shake(server, context, name).error
    # Any other error, such as the demand for a client certificate, is no verdict on the certificate.
    if isinstance(error, ssl.CertificateError) or getattr(error, "reason", "") == "CERTIFICATE_VERIFY_FAILED":
        return str(getattr(error, "verify_message", error))
    return ""


def is_revoked(server: Server, anchors: Chain, lists: str) -> bool:
    """Python 3.6 does not report the reason of a rejection, so the result is always false there."""
    context = _verifying(anchors, ANY_ANCHOR | ANY_TIME | ssl.VERIFY_CRL_CHECK_LEAF)
    try:
        with _file(lists) as path:
            context.load_verify_locations(path)
    except ssl.SSLError:
        return False
    return getattr(_shake(server, context, "").error, "verify_code", None) == REVOKED


def in_pem(text: str) -> Chain:
    found = re.findall(r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END", text)
    try:
        return [base64.b64decode(it) for it in found]
    except ValueError:
        return []


def issuer(certificate: bytes) -> bytes:
    return _field(certificate, 2)


def is_root(certificate: bytes) -> bool:
    return issuer(certificate) == _field(certificate, 4)


def _field(certificate: bytes, index: int) -> bytes:
    """A field of the signed part, counted from the serial number. Damaged input yields arbitrary bytes."""
    rest = _element(_element(certificate)[0])[0]
    has_version = rest.startswith(b"\xa0")
    for _ in range(index + has_version):
        rest = _element(rest)[1]
    return _element(rest)[0]


def _element(der: bytes) -> Tuple[bytes, bytes]:
    """The content of the first element, and the bytes after it."""
    start, size = 2, _number(der[1:2])
    if size & 0x80:
        start += size & 0x7F
        size = _number(der[2:start])
    return der[start : start + size], der[start + size :]


def _chain_in(received: bytes) -> Chain:
    """The certificates in the records of a TLS 1.2 handshake."""
    messages = b"".join(body for head, body in _frames(received, 3, 2) if head[0] == HANDSHAKE)
    lists = [body[3:] for head, body in _frames(messages, 1, 3) if head[0] == CERTIFICATE]
    return [body for _, body in _frames(lists[0], 0, 3)] if lists else []


def _frames(data: bytes, head_size: int, length_size: int) -> Iterator[Tuple[bytes, bytes]]:
    start = head_size + length_size
    while len(data) >= start:
        end = start + _number(data[head_size:start])
        yield data[:head_size], data[start:end]
        data = data[end:]


def _number(data: bytes) -> int:
    return int.from_bytes(data, "big")


def _context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    # The host's policy on key sizes and digests is not that of the clients.
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    return context


def _verifying(anchors: Optional[Chain], flags: int) -> ssl.SSLContext:
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_flags |= flags
    if anchors is None:
        context.load_default_certs()
    for anchor in anchors or []:
        try:
            context.load_verify_locations(cadata=anchor)
        except ssl.SSLError:
            continue
    return context


def _shake(server: Server, context: ssl.SSLContext, name: str) -> Handshake:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    received = b""
    try:
        client = context.wrap_bio(incoming, outgoing, server_hostname=name or None)
        with server() as exchange:
            while len(received) < MAX_RECEIVED_BYTES:
                try:
                    client.do_handshake()
                    return Handshake(client.getpeercert(binary_form=True), received, None)
                except ssl.SSLWantReadError:
                    reply = exchange(outgoing.read())
                if not reply:
                    break
                received += reply
                incoming.write(reply)
    except (OSError, ValueError) as error:
        return Handshake(None, received, error)
    return Handshake(None, received, None)


@contextmanager
def _file(text: str) -> Iterator[str]:
    """A private file in memory, because Python reads keys and revocation lists only from a path."""
    with tempfile.NamedTemporaryFile("wb", dir="/dev/shm") as file:
        file.write(text.encode())
        file.flush()
        yield file.name
