"""Sends the same seeded calls to moto and to the proxy, and compares the answers. $SQS_SEED chooses other calls."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from typing import Any

import pytest
import sidecar
from botocore.exceptions import ClientError
from moto.server import ThreadedMotoServer

STEPS = 150
QUEUES = ["moto-jobs", "moto_Mail", "moto-orders.fifo"]
BODIES = ['{"z": 1.50,  "a": 1e400}', " padded\t\r\n", "ü€😀\u0085", "<a>&amp;\\\"'", "x" * 5000]
VALUES: list[dict[str, Any]] = [
    {"DataType": "String", "StringValue": "é😀\n\x7f" * 100},
    {"DataType": "String.custom", "StringValue": " a "},
    {"DataType": "Number", "StringValue": "-12.5"},
    {"DataType": "Binary", "BinaryValue": bytes(range(256))},
]
COUNTS = [f"ApproximateNumberOfMessages{kind}" for kind in ("", "NotVisible", "Delayed")]
# Only the presence of these members is compared.
OPAQUE = {"MessageId", "ReceiptHandle", "SequenceNumber", "SentTimestamp", "SenderId", "Message"}


def comparable(value: Any) -> Any:
    if isinstance(value, dict):
        kept = {name: it for name, it in value.items() if name != "ResponseMetadata" and it not in ([], {})}
        return {name: name in OPAQUE or comparable(it) for name, it in kept.items()}
    if isinstance(value, list):
        return sorted(map(comparable, value), key=repr)
    return value.rsplit("/", 1)[1] if str(value).startswith("http://") else value


class Server:
    """Takes a queue's name for its URL, and a message's body for its latest receipt handle."""

    def __init__(self, client: Any, account: str) -> None:
        self.client, self.account = client, account
        self.handles: dict[str, str] = {}

    def call(self, action: str, queue: str | None, parameters: dict[str, Any]) -> Any:
        if queue:
            parameters = {"QueueUrl": f"{self.client.meta.endpoint_url}/{self.account}/{queue}", **parameters}
        try:
            answer = getattr(self.client, action)(**self.with_handles(parameters))
        except ClientError as error:
            return error.response["Error"]["Code"].removeprefix("AWS.SimpleQueueService.")
        self.handles.update({it["Body"]: it["ReceiptHandle"] for it in answer.get("Messages", [])})
        return comparable(answer)

    def with_handles(self, parameters: dict[str, Any]) -> dict[str, Any]:
        if "Entries" in parameters:
            return {**parameters, "Entries": [self.with_handles(it) for it in parameters["Entries"]]}
        return {name: self.handles.get(it, it) if name == "ReceiptHandle" else it for name, it in parameters.items()}


class Both:
    def __init__(self, ours: Server, moto: Server) -> None:
        self.ours, self.moto = ours, moto

    def __call__(self, action: str, queue: str | None = None, **parameters: Any) -> Any:
        ours, moto = (server.call(action, queue, parameters) for server in (self.ours, self.moto))
        assert ours == moto, (action, queue, parameters)
        return ours


@pytest.fixture(scope="module")
def both() -> Iterator[Both]:
    moto = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    moto.start()
    with sidecar.proxy() as proxy:
        theirs = sidecar.client(f"http://127.0.0.1:{moto.get_host_and_port()[1]}", "secret")
        both = Both(Server(proxy.client(), "default"), Server(theirs, "123456789012"))
        for name in QUEUES:
            fifo = {"FifoQueue": "true"} if name.endswith(".fifo") else {}
            both("create_queue", QueueName=name, Attributes={"VisibilityTimeout": "900", **fifo})
        yield both
    moto.stop()


def message(rng: random.Random, queue: str) -> dict[str, Any]:
    unique = str(rng.getrandbits(64))
    names = rng.sample(["a", "B", "trace.id", "x-y_z"], rng.randrange(4))
    sent: dict[str, Any] = {"MessageBody": unique + rng.choice(BODIES)}
    if names:
        sent["MessageAttributes"] = {name: rng.choice(VALUES) for name in names}
    if queue.endswith(".fifo"):
        sent.update(MessageGroupId=rng.choice("abc"), MessageDeduplicationId=unique)
    elif rng.random() < 0.2:
        sent["DelaySeconds"] = 900
    return sent


def numbered(entries: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [{"Id": str(at), **entry} for at, entry in enumerate(entries)]


def test_seeded_calls_get_the_same_answers(both: Both) -> None:
    rng = random.Random(int(os.environ.get("SQS_SEED", "1")))
    in_flight: dict[str, list[str]] = {name: [] for name in QUEUES}
    received = 0

    def one_or_batch(action: str, queue: str, entries: list[dict[str, Any]]) -> None:
        if len(entries) == 1:
            both(action, queue, **entries[0])
        else:
            both(f"{action}_batch", queue, Entries=numbered(entries))

    for _ in range(STEPS):
        queue, count = rng.choice(QUEUES), rng.choice([1, 1, 2, 4])
        held = in_flight[queue]
        step = rng.choices(["send", "receive", "delete", "return", "extend", "set", "read"], [8, 8, 5, 3, 2, 1, 3])[0]
        handles = [{"ReceiptHandle": body} for body in held[:count]]
        if step == "send":
            one_or_batch("send_message", queue, [message(rng, queue) for _ in range(count)])
        elif step == "receive":
            answer = both(
                "receive_message",
                queue,
                # SQS and Tercet fill a batch group by group, and moto in the order of sending.
                MaxNumberOfMessages=1 if queue.endswith(".fifo") else count,
                MessageAttributeNames=rng.choice([["All"], ["a", "B"], []]),
                MessageSystemAttributeNames=rng.sample(["ApproximateReceiveCount", "SentTimestamp", "SenderId"], 2),
            )
            bodies = [it["Body"] for it in answer.get("Messages", [])]
            held += bodies
            received += len(bodies)
        elif step == "delete" and held:
            one_or_batch("delete_message", queue, handles)
            del held[:count]
        elif step == "return" and held:
            one_or_batch("change_message_visibility", queue, [{**it, "VisibilityTimeout": 0} for it in handles])
            del held[:count]
        elif step == "extend" and held:
            one_or_batch("change_message_visibility", queue, [{**it, "VisibilityTimeout": 800} for it in handles])
        elif step == "set":
            both("set_queue_attributes", queue, Attributes={"VisibilityTimeout": str(rng.randrange(600, 900))})
        else:
            both("get_queue_attributes", queue, AttributeNames=[*COUNTS, "VisibilityTimeout", "DelaySeconds"])
            both("list_queues", QueueNamePrefix=queue[: rng.randrange(4, 8)])
            both("get_queue_url", QueueName=queue)
    assert received > STEPS / 10
    for queue in QUEUES:
        both("purge_queue", queue)
        both("get_queue_attributes", queue, AttributeNames=COUNTS)


JOBS, _, ORDERS = QUEUES
BODY = {"MessageBody": "x"}
MISTAKES: list[tuple[str, str | None, dict[str, Any]]] = [
    ("get_queue_url", None, {"QueueName": "missing"}),
    ("send_message", "missing", BODY),
    ("create_queue", None, {"QueueName": JOBS, "Attributes": {"VisibilityTimeout": "5"}}),
    ("create_queue", None, {"QueueName": "a b"}),
    ("create_queue", None, {"QueueName": "plain", "Attributes": {"FifoQueue": "true"}}),
    ("get_queue_attributes", JOBS, {"AttributeNames": ["Colour"]}),
    ("send_message", JOBS, {"MessageBody": "x" * (2**20 + 1)}),
    ("send_message", JOBS, {**BODY, "DelaySeconds": 901}),
    ("send_message", ORDERS, {**BODY, "MessageDeduplicationId": "1"}),
    ("send_message", ORDERS, {**BODY, "MessageGroupId": "a"}),
    ("send_message", ORDERS, {**BODY, "MessageGroupId": "a", "MessageDeduplicationId": "1", "DelaySeconds": 1}),
    ("send_message_batch", JOBS, {"Entries": []}),
    ("send_message_batch", JOBS, {"Entries": numbered([BODY] * 11)}),
    ("send_message_batch", JOBS, {"Entries": numbered([BODY]) * 2}),
    ("send_message_batch", JOBS, {"Entries": [{"Id": "a b", **BODY}]}),
    ("receive_message", JOBS, {"MaxNumberOfMessages": 11}),
    ("receive_message", JOBS, {"WaitTimeSeconds": 21}),
    ("delete_message", JOBS, {"ReceiptHandle": "wrong"}),
    ("delete_message_batch", JOBS, {"Entries": numbered([{"ReceiptHandle": "wrong"}])}),
    ("change_message_visibility", JOBS, {"ReceiptHandle": "wrong", "VisibilityTimeout": 1}),
]


@pytest.mark.parametrize(("action", "queue", "parameters"), MISTAKES)
def test_mistakes_get_the_same_errors(both: Both, action: str, queue: str | None, parameters: dict[str, Any]) -> None:
    answer = both(action, queue, **parameters)
    assert isinstance(answer, str) or answer["Failed"]
