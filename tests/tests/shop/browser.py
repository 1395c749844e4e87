"""Opens a page in Chromium again and again, and prints a line for each: its text, or LOST and the error."""

import itertools
import json
import sys
import time
import urllib.error
import urllib.request
from typing import Any

driver, page = sys.argv[1:]
FLAGS = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--no-proxy-server",
    "--disable-auto-reload",
    "--ignore-certificate-errors",
]


def call(path: str, body: object) -> Any:
    request = urllib.request.Request(driver + path, json.dumps(body).encode())
    return json.load(urllib.request.urlopen(request))["value"]


capabilities = {"alwaysMatch": {"goog:chromeOptions": {"args": FLAGS}}}
session = "/session/" + call("/session", {"capabilities": capabilities})["sessionId"]
for number in itertools.count():
    try:
        call(session + "/url", {"url": f"{page}?{number}"})
        text = call(session + "/execute/sync", {"script": "return document.body.innerText", "args": []})
    except urllib.error.HTTPError as error:
        text = json.load(error)["value"]["message"]
    print("" if text.startswith("shop v") else "LOST", *text.split()[:20], flush=True)
    time.sleep(0.5)
