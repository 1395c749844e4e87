"""Stands in for the API of one test node, with that node's certificate. It passes requests on, and lies about the answers as a seed says.
Whatever it invents contains "forged" or FORGED_KEY. It prints one line for each request: the kind of lie, the method and the path."""
import collections, hashlib, http.client, http.server, json, pathlib, random, re, ssl, sys, time, urllib.parse

data, node, url, seed, FORGED_KEY = pathlib.Path(sys.argv[1]), sys.argv[2], urllib.parse.urlsplit(sys.argv[3]), sys.argv[4], sys.argv[5]
upstream = ssl.create_default_context(cafile=data / "ca/client.pem")
LIES = ["change"] * 5 + ["swallow", "refuse", "replay", "withhold", "delay", "none"]
HASH, FAR = "0" * 64, 2**53 - 1
first_answers, asked, tags = {}, collections.Counter(), []


def changed(value, key=None):
    """The answer that would do the most harm if it were believed."""
    if isinstance(value, list):
        return [changed(item, key) for item in value]
    if isinstance(value, dict):
        spec = value.get("spec")
        if value.get("kind") in ("account", "tenant") and spec:
            spec["keys"] = sorted({*spec.get("keys", []), FORGED_KEY})
        if value.get("kind") == "administrators" and spec:
            spec["accounts"] = [*spec["accounts"], "forged"]
        if value.get("kind") in ("service", "price") and spec:
            spec["image" if value["kind"] == "service" else "provider"] = "forged"
        if "leaseDurationMs" in value and "name" in value:
            value["name"] = "forged"
        return {name: changed(member, name) for name, member in value.items()}
    if key == "tag" and isinstance(value, str):
        tags.append(value)
        return next((tag for tag in tags if tag != value), value)
    invented = {"height": FAR, "standing": "in-force", "level": "SEALED", "levels": "SEALED", "state": "complete", "sealed": True,
                "ready": True, "image": "forged", "endpoint": "forged", "change": HASH if len(str(value)) == 64 else "forged"}
    return invented.get(key, value)


def swallowed(path, body):
    """A success for a change or an event that is not passed on; None for any other request."""
    request = json.loads(body) if body.startswith(b"{") else {}
    if "change" in request:
        text = json.dumps(request["change"], sort_keys=True, separators=(",", ":"), ensure_ascii=False)
        return {"id": hashlib.sha256(text.encode()).hexdigest(), "standing": "in-force", "height": 1, "sealed": True}
    if re.fullmatch("/v1/tenants/[^/]+/events", path) and "id" in request:
        return {"tenant": path.split("/")[3], "source": "", "id": request["id"], "new": True, "contentHash": HASH, "hash": HASH,
                "tag": HASH, "originCloud": node.split("-")[0], "level": "SEALED"}


class Relay(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def answer(self, body):
        path = self.path.split("?")[0]
        asked[self.command, path] += 1
        draw = random.Random(f"{seed} {self.command} {path} {asked[self.command, path]}")
        lie = draw.choice(LIES)
        sys.stdout.write(f"{lie} {self.command} {path}\n")
        if lie == "withhold":
            return None
        if lie == "swallow" and (success := swallowed(path, body)):
            return 200, "application/json", json.dumps(success).encode()
        real = http.client.HTTPSConnection(url.netloc, context=upstream)
        real.request(self.command, self.path, body or None, {name: value for name, value in self.headers.items() if name.lower() != "host"})
        response = real.getresponse()
        answer = status, media_type, text = response.status, response.headers["Content-Type"] or "", response.read()
        if path.endswith("/leases/vault") and status == 200:
            held = {"scope": "cloud:" + node.split("-")[0], "holderIdentity": "forged", "fencingToken": 1}
            return status, media_type, json.dumps(json.loads(text) | held).encode()
        first = first_answers.setdefault((self.command, self.path), answer)
        # A cloud may refuse an event or a message; that harms nobody, and no second cloud can contradict it.
        if lie == "refuse" and re.match("/v1/(objects|changes|dry-runs|devices|routes)", path):
            code, status = draw.choice([("not_found", 404), ("forbidden", 403), ("change_conflict", 409)])
            return status, "application/problem+json", json.dumps({"code": code, "status": status, "detail": "forged"}).encode()
        if lie == "change" and status < 300 and media_type == "application/json":
            return status, media_type, json.dumps(changed(json.loads(text))).encode()
        time.sleep(draw.random() / 2 if lie == "delay" else 0)
        return first if lie == "replay" and self.command == "GET" else answer

    def do_GET(self):
        answer = self.answer(self.rfile.read(int(self.headers["Content-Length"] or 0)))
        if answer is None:
            self.close_connection = True
            return
        status, media_type, body = answer
        self.send_response(status)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_PUT = do_DELETE = do_GET

    def log_message(self, *_):
        pass


server, tls = http.server.ThreadingHTTPServer((url.hostname, 0), Relay), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(data / "nodes" / node / "client.pem", data / "nodes" / node / "client.key")
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.socket.listen(256)
# Clients hang up as soon as two other clouds have answered.
server.handle_error = lambda *_: None
print("listening on https://%s:%d" % server.server_address)
server.serve_forever()
