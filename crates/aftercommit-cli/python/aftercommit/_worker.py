"""Serves the handlers on a loopback port for as long as the program runs."""

import os
import secrets
import signal
import subprocess
import sys
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from tempfile import TemporaryDirectory
from threading import Thread

from ._config import environment, write_configs
from ._declarations import Declarations
from ._delivery import Response, shared_secret
from ._program import program

type Receive = Callable[[str, Mapping[str, str], bytes], Response]


@contextmanager
def worker(
    bus: Declarations, receive: Receive, options: Sequence[str], url: str | None
) -> Iterator[subprocess.Popen[bytes]]:
    """Start the server and then the program. The end of the block stops them in the opposite order."""
    with ExitStack() as stack:
        configs = write_configs(bus, Path(stack.enter_context(TemporaryDirectory(prefix="aftercommit-"))))
        if bus.settings and not configs:
            raise ValueError("the bus has settings but no handler; pass the relay's settings as options instead")
        if url is None:
            secret = "whsec_" + b64encode(secrets.token_bytes(32)).decode()
            url = stack.enter_context(_serving(bus, receive, secret))
        else:
            secret = shared_secret()
        variables = environment(bus) | {"AFTERCOMMIT_HANDLER_URL": url, "AFTERCOMMIT_SECRET": secret}
        command = [program(), "consume" if configs else "relay", "--parent", str(os.getpid()), *configs, *options]
        process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL)
        stack.callback(process.wait)
        stack.callback(process.terminate)
        for number in (signal.SIGINT, signal.SIGTERM):
            previous = signal.signal(number, lambda *_: process.terminate())
            stack.callback(signal.signal, number, previous)
        yield process


def exit_code(process: subprocess.Popen[bytes]) -> int:
    code = process.wait()
    if code >= 0:
        return code
    print(f"error: the program aftercommit was ended by signal {-code}; restart the worker", file=sys.stderr)
    return 128 - code


class _Server(ThreadingTCPServer):
    # A handler that outlasts the program is rolled back when the process exits.
    daemon_threads = True
    request_queue_size = 1024


@contextmanager
def _serving(bus: Declarations, receive: Receive, secret: str) -> Iterator[str]:
    class Connection(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            status, text = receive(secret, dict(self.headers.items()), body)
            content = text.encode(errors="replace")
            self.send_response_only(status)
            self.send_header("content-type", "text/plain; charset=utf-8")
            self.send_header("content-length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        def handle(self) -> None:
            try:
                super().handle()
            except ConnectionError:
                pass  # The program has stopped waiting, and looks for the inbox record instead.
            finally:
                bus.store.database.close_thread()

    with _Server(("127.0.0.1", 0), Connection) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}/"
        finally:
            server.shutdown()
