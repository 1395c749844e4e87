"""Compares the rate of boto3 on the SQS API with that of plain HTTP on the proxy's own API, both with two copies.

One client sends, receives and deletes messages of 200 bytes. The APIs take turns, so both see the same load.
"""

from __future__ import annotations

import argparse
import http.client
import json
import socket
import statistics
import time
import uuid
from typing import Any

import sidecar

BODY = "x" * 200


class Own:
    def __init__(self, proxy: sidecar.Proxy, queue: str) -> None:
        self.path = f"/v1/queues/default/{queue}/messages"
        self.connection = http.client.HTTPConnection("127.0.0.1")
        self.connection.auto_open = False
        self.connection.sock = socket.socket(socket.AF_UNIX)
        self.connection.sock.connect(proxy.socket)

    def post(self, end: str, body: object) -> Any:
        self.connection.request("POST", self.path + end, json.dumps(body))
        response = self.connection.getresponse()
        assert response.status < 300, response.read()
        return json.load(response)

    def cycle(self, batch: int) -> None:
        messages = [{"id": str(uuid.uuid4()), "contentType": "text/plain", "payload": BODY} for _ in range(batch)]
        self.post("?copied=true", messages)
        got = self.post(":receive", {"max": batch})["messages"]
        assert len(got) == batch
        assert not self.post(":acknowledge", {"receipts": [it["receipt"] for it in got]})["refused"]


class Boto:
    def __init__(self, proxy: sidecar.Proxy, queue: str) -> None:
        self.sqs, self.url = proxy.client(), queue

    def cycle(self, batch: int) -> None:
        entries = [{"Id": str(at), "MessageBody": BODY} for at in range(batch)]
        self.sqs.send_message_batch(QueueUrl=self.url, Entries=entries)
        got = self.sqs.receive_message(QueueUrl=self.url, MaxNumberOfMessages=batch)["Messages"]
        entries = [{"Id": str(at), "ReceiptHandle": it["ReceiptHandle"]} for at, it in enumerate(got)]
        assert len(self.sqs.delete_message_batch(QueueUrl=self.url, Entries=entries)["Successful"]) == batch


def measure(api: Own | Boto, batch: int) -> tuple[float, float]:
    """The seconds of one cycle, and the client's own CPU seconds within them."""
    begun, cpu = time.perf_counter(), time.process_time()
    api.cycle(batch)
    return time.perf_counter() - begun, time.process_time() - cpu


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pairs", type=int, default=200)
    pairs = parser.parse_args().pairs
    print("guarantee      batch  own/s  boto3/s  ratio  ratio without the client's CPU time")
    with sidecar.proxy("--cloud", "aws") as proxy:
        for guarantee in ("at-least-once", "global-quorum"):
            queue = f"rate-{guarantee}"
            sidecar.declare(f"default/{queue}", guarantee)
            apis: list[Own | Boto] = [Own(proxy, queue), Boto(proxy, queue)]
            for batch in (1, 10):
                sides = list(zip(*[[measure(api, batch) for api in apis] for _ in range(pairs)]))
                own, boto = (batch / statistics.median(wall for wall, _ in side) for side in sides)
                waits = [statistics.median(wall - cpu for wall, cpu in side) for side in sides]
                print(f"{guarantee}  {batch:5}  {own:5.0f}  {boto:7.0f}  {boto / own:5.2f}  {waits[0] / waits[1]:.2f}")


if __name__ == "__main__":
    main()
