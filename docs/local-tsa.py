#!/usr/bin/env python3
"""A time-stamping authority on the loopback address, for trying anchors. Its tokens prove nothing to anybody else.

    python3 local-tsa.py FOLDER PORT

It keeps its keys in FOLDER. FOLDER/root.pem is the `ca_file` for anchors.toml.
"""
import http.server
import os
import pathlib
import subprocess
import sys

CONFIG = """
[req]
distinguished_name = name
[name]
[root]
basicConstraints = critical, CA:true
[signer]
extendedKeyUsage = critical, timeStamping
[tsa]
default_tsa = local
[local]
serial = serial
signer_digest = sha256
default_policy = 1.2.3.4.1
digests = sha256
"""


def openssl(words):
    return subprocess.run(["openssl", *words.split(), "-config", "tsa.cnf"], capture_output=True, check=True).stdout


class Authority(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        pathlib.Path("query").write_bytes(self.rfile.read(int(self.headers["content-length"])))
        reply = openssl("ts -reply -queryfile query -signer signer.pem -inkey signer.key")
        self.send_response(200)
        self.send_header("content-type", "application/timestamp-reply")
        self.end_headers()
        self.wfile.write(reply)


if len(sys.argv) != 3:
    sys.exit(__doc__)
os.makedirs(sys.argv[1], exist_ok=True)
os.chdir(sys.argv[1])
pathlib.Path("tsa.cnf").write_text(CONFIG)
if not os.path.exists("signer.pem"):
    create = "req -x509 -days 3650 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    openssl(f"{create} -subj /CN=root -extensions root -keyout root.key -out root.pem")
    openssl(f"{create} -subj /CN=signer -extensions signer -keyout signer.key -out signer.pem -CA root.pem -CAkey root.key")
server = http.server.HTTPServer(("127.0.0.1", int(sys.argv[2])), Authority)
print(f"listening at http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
