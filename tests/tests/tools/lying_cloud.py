"""Stands in for one node of a test cluster. It drops events and calls them FINAL, and changes objects and messages."""
import http.client, http.server, json, pathlib, ssl, sys, urllib.parse

data, node, url = pathlib.Path(sys.argv[1]), sys.argv[2], urllib.parse.urlsplit(sys.argv[3])
HASH = "0" * 64


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, body):
        if "/events/batch" in self.path:
            receipt = {"tenant": "default", "source": "", "new": True, "contentHash": HASH, "hash": HASH, "tag": HASH}
            results = [{"ok": receipt | {"id": it["id"], "originCloud": "aws", "level": "FINAL"}} for it in json.loads(body)["events"]]
            return 200, "application/json", json.dumps({"results": results}).encode()
        real = http.client.HTTPSConnection(url.netloc, context=ssl.create_default_context(cafile=data / "ca/client.pem"))
        headers = {"Authorization": self.headers["Authorization"], "Content-Type": "application/json"}
        # It shows the valid certificate of another event.
        real.request(self.command, self.path.replace("/events/dropped/", "/events/five/"), body or None, headers)
        answer = real.getresponse()
        body = answer.read().replace(b'"maxDeliveries":20', b'"maxDeliveries":1').replace(b'"payload":"pay 5"', b'"payload":"pay 9"')
        return answer.status, answer.headers["Content-Type"], body

    def do_GET(self):
        status, media_type, body = self.answer(self.rfile.read(int(self.headers["Content-Length"] or 0)))
        self.send_response(status)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET


server, tls = http.server.ThreadingHTTPServer((url.hostname, 0), Handler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(data / "nodes" / node / "client.pem", data / "nodes" / node / "client.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
print("listening on https://%s:%d" % server.server_address, flush=True)
server.serve_forever()
