"""The start and the end of encrypted connections to SQL_PORT, at which `app` needs its password."""

import os
import socket
import ssl
import struct
import unittest

SSL_REQUEST, CANCEL_REQUEST = 80_877_103, 80_877_102


def send_first(packet: bytes) -> ssl.SSLSocket:
    """Like libpq with OpenSSL 3, the socket takes an end without `close_notify` for an error."""
    plain = socket.create_connection(("127.0.0.1", int(os.environ["SQL_PORT"])), timeout=60)
    plain.sendall(struct.pack("!ii", 8, SSL_REQUEST))
    assert plain.recv(1) == b"S"

    context = ssl.create_default_context(cafile=os.path.join(os.environ["CERTS"], "ca.crt"))
    context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    encrypted = context.wrap_socket(plain, server_hostname="127.0.0.1", suppress_ragged_eofs=False)
    encrypted.sendall(struct.pack("!i", 4 + len(packet)) + packet)
    return encrypted


class Startup(unittest.TestCase):
    def test_a_cancel_request_ends_cleanly(self) -> None:
        with send_first(struct.pack("!iii", CANCEL_REQUEST, 1, 2)) as connection:
            self.assertEqual(connection.recv(1), b"")

    def test_the_version_is_negotiated_before_the_password(self) -> None:
        with send_first(struct.pack("!hh", 3, 9999) + b"user\0app\0database\0meridian\0\0") as connection:
            self.assertEqual(connection.recv(1), b"v")


unittest.main()
