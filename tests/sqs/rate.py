"""Compares the rate of boto3 on the SQS API with that of plain HTTP on the proxy's own API, both with two copies.

One client sends, receives and deletes messages of 200 bytes. The APIs take turns, so both see the same load.
"""

from __future__ import annotations

import argparse
import hmac
import http.client
import json
import socket
import statistics
import time
import uuid
from functools import partial
from hashlib import sha256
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


class Plain:
    """The three calls of boto3's client with plain HTTP, to tell the adapter's cost from that of boto3."""

    def __init__(self, proxy: sidecar.Proxy) -> None:
        self.host, self.secret = proxy.url.removeprefix("http://"), proxy.secret
        self.connection = http.client.HTTPConnection(self.host)
        self.send_message_batch = partial(self.call, "SendMessageBatch")
        self.receive_message = partial(self.call, "ReceiveMessage")
        self.delete_message_batch = partial(self.call, "DeleteMessageBatch")

    def call(self, action: str, **parameters: Any) -> Any:
        body, moment = json.dumps(parameters).encode(), time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": self.host, "x-amz-date": moment, "x-amz-target": f"AmazonSQS.{action}"}
        names, scope = ";".join(headers), f"{moment[:8]}/us-east-1/sqs/aws4_request"
        request = "\n".join(["POST", "/", "", *map(":".join, headers.items()), "", names, sha256(body).hexdigest()])
        mac = f"AWS4{self.secret}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{moment}\n{scope}\n{sha256(request.encode()).hexdigest()}"]:
            mac = hmac.digest(mac, part.encode(), "sha256")
        proof = f"AWS4-HMAC-SHA256 Credential=tercet/{scope}, SignedHeaders={names}, Signature={mac.hex()}"
        self.connection.request("POST", "/", body, {**headers, "authorization": proof})
        return json.load(self.connection.getresponse())


class Sqs:
    def __init__(self, client: Any, queue: str) -> None:
        self.sqs, self.url = client, queue

    def cycle(self, batch: int) -> None:
        entries = [{"Id": str(at), "MessageBody": BODY} for at in range(batch)]
        self.sqs.send_message_batch(QueueUrl=self.url, Entries=entries)
        got = self.sqs.receive_message(QueueUrl=self.url, MaxNumberOfMessages=batch)["Messages"]
        entries = [{"Id": str(at), "ReceiptHandle": it["ReceiptHandle"]} for at, it in enumerate(got)]
        assert len(self.sqs.delete_message_batch(QueueUrl=self.url, Entries=entries)["Successful"]) == batch


def seconds(api: Own | Sqs, batch: int) -> float:
    begun = time.perf_counter()
    api.cycle(batch)
    return time.perf_counter() - begun


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=200)
    rounds = parser.parse_args().rounds
    print("guarantee      batch  own/s  boto3/own  plain/own")
    with sidecar.proxy("--cloud", "aws") as proxy:
        for guarantee in ("at-least-once", "global-quorum"):
            queue = f"rate-{guarantee}"
            sidecar.declare(f"default/{queue}", guarantee)
            apis: list[Own | Sqs] = [Own(proxy, queue), Sqs(proxy.client(), queue), Sqs(Plain(proxy), queue)]
            for batch in (1, 10):
                sides = zip(*[[seconds(api, batch) for api in apis] for _ in range(rounds)])
                own, boto, plain = (batch / statistics.median(side) for side in sides)
                print(f"{guarantee}  {batch:5}  {own:5.0f}  {boto / own:9.2f}  {plain / own:9.2f}")


if __name__ == "__main__":
    main()
