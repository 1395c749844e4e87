"""Serves Patroni's /readiness, but also fails a standby after `patronictl pause`, because it would not take over."""

import json
import ssl
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

PATRONI = "https://127.0.0.1:8008"
# These requests stay in the container.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def ask(path: str) -> bytes:
    with urlopen(PATRONI + path, timeout=4, context=UNVERIFIED) as answer:
        return bytes(answer.read())


def problem() -> str | None:
    try:
        ask("/readiness")
        member = json.loads(ask("/patroni"))
    except OSError as error:
        return f"Patroni is not ready: {error}"
    is_held = member.get("pause") and member.get("role") != "primary"
    return "failover is paused; run `patronictl resume`" if is_held else None


class Probe(BaseHTTPRequestHandler):
    logged: str | None = None

    def do_GET(self) -> None:
        why = problem()
        if why and why != Probe.logged:
            print(f"out of sync: {why}", flush=True)
        Probe.logged = why
        self.send_response_only(503 if why else 200)
        self.end_headers()


ThreadingHTTPServer(("", 8009), Probe).serve_forever()
