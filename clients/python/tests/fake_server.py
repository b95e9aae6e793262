"""Servers on loopback that answer as a test tells them."""

from __future__ import annotations

import contextlib
import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from conftest import reserved_port

RESTART_SECONDS = 0.7


class Server:
    """Answers with the next of `answers`: a status, headers and a body, raw bytes, or None to break the connection.

    An answer can also be a function that returns one.
    """

    def __init__(self):
        self.answers, self.requests = [], []
        self.connections = set()
        self.port = reserved_port()
        self.address = f"http://127.0.0.1:{self.port}"
        self._listener = self._return = None
        self._listen()

    def _listen(self):
        self._listener = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        self._listener.owner = self
        threading.Thread(target=self._listener.serve_forever, args=(0.01,)).start()

    def leave(self, last_answer=None):
        """Refuse connections from now on."""
        if self._return:
            self._return.join()
        self._listener.shutdown()
        self._listener.server_close()
        if last_answer:
            status, headers, body = last_answer
            return status, {**headers, "Connection": "close"}, body
        return None

    def restart(self, last_answer=None):
        """Refuse connections for a while."""
        answer = self.leave(last_answer)
        self._return = threading.Timer(RESTART_SECONDS, self._listen)
        self._return.start()
        return answer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        server = self.server.owner
        server.requests.append((self.command, self.path, self.headers, self.body()))
        server.connections.add(self.client_address)
        answer = server.answers.pop(0)
        if callable(answer):
            answer = answer()
        if isinstance(answer, tuple):
            self.send(*answer)
        else:
            self.wfile.write(answer or b"")
            self.close_connection = True

    do_POST = do_DELETE = do_GET  # noqa: N815

    def body(self):
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def send(self, status, headers, body):
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": str(len(content)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)
        self.close_connection = "Content-Length" in headers or "Connection" in headers

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def serving():
    server = Server()
    try:
        yield server
    finally:
        server.leave()


@contextlib.contextmanager
def silent_server():
    """The address and the listening socket of a server that answers nothing."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        yield f"http://127.0.0.1:{listener.getsockname()[1]}", listener


def refusal(code, status=503, **members):
    """An answer with a problem document."""
    problem = {"type": "about:blank", "title": "Refused", "code": code, "detail": "no", "status": status}
    return status, {}, {**problem, "retry_after_ms": 0 if status == 503 else None, **members}
