"""What moto cannot judge: Tercet's guarantees, limits and rights, and its other API."""

from __future__ import annotations

import json
import os
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import sidecar
from botocore.exceptions import ClientError
from sidecar import Proxy, declare, tercet

FIFO = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
UNSUPPORTED = "AWS.SimpleQueueService.UnsupportedOperation"
INVALID = "InvalidParameterValue"
MISSING = "AWS.SimpleQueueService.NonExistentQueue"


@pytest.fixture(scope="module")
def proxy() -> Iterator[Proxy]:
    with sidecar.proxy() as proxy:
        yield proxy


@pytest.fixture(scope="module")
def sqs(proxy: Proxy) -> Any:
    return proxy.client()


def create(sqs: Any, name: str, **attributes: str) -> str:
    return str(sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"])


def attribute(sqs: Any, url: str, name: str = "ApproximateNumberOfMessages") -> str:
    return str(sqs.get_queue_attributes(QueueUrl=url, AttributeNames=[name])["Attributes"][name])


def take(sqs: Any, url: str) -> Any:
    answer = sqs.receive_message(
        QueueUrl=url, WaitTimeSeconds=20, MessageAttributeNames=["All"], AttributeNames=["All"]
    )
    return answer["Messages"][0]


def fail(sqs: Any, url: str) -> None:
    sqs.change_message_visibility(QueueUrl=url, ReceiptHandle=take(sqs, url)["ReceiptHandle"], VisibilityTimeout=0)


def arn(name: str) -> str:
    return f"arn:aws:sqs:us-east-1:default:{name}"


def redrive_to(name: str) -> dict[str, str]:
    return {"RedrivePolicy": json.dumps({"deadLetterTargetArn": arn(name), "maxReceiveCount": "1"})}


def await_count(sqs: Any, url: str, count: int) -> None:
    deadline = time.monotonic() + 60
    while attribute(sqs, url) != str(count):
        assert time.monotonic() < deadline
        time.sleep(0.05)


def refusal(action: Any, **parameters: Any) -> str:
    with pytest.raises(ClientError) as caught:
        action(**parameters)
    return str(caught.value.response["Error"]["Code"])


@pytest.mark.parametrize("guarantee", ["at-least-once", "broadcast", "global-quorum"])
def test_a_message_from_either_api_is_read_through_the_other(sqs: Any, guarantee: str, tmp_path: Path) -> None:
    declare(f"default/{guarantee}", guarantee)
    url, body = sqs.get_queue_url(QueueName=guarantee)["QueueUrl"], '{"z": 1.50,\r\n "a": "😀"} '
    attributes = {"k": {"DataType": "Binary", "BinaryValue": bytes(2000)}}
    for _ in range(2):
        sqs.send_message(QueueUrl=url, MessageBody=body, MessageAttributes=attributes)
    assert tercet("queue", "consume", guarantee, "--count", "1", "--cloud", "aws", "--", "cat") == body
    assert take(sqs, url)["MessageAttributes"] == attributes

    tercet("queue", "publish", guarantee, '{"a": 1}', "--id", "json", "--group", "g")
    got = take(sqs, url)
    stored = '{"a":1}' if guarantee == "global-quorum" else '{"a": 1}'
    assert (got["MessageId"], got["Body"], got["Attributes"]["MessageGroupId"]) == ("json", stored, "g")
    (tmp_path / "binary").write_bytes(b"\xff\x00")
    tercet("queue", "publish", guarantee, "--file", str(tmp_path / "binary"), "--content-type", "image/png")
    got = take(sqs, url)
    assert (got["Body"], got["MessageAttributes"]["tercet.encoding"]["StringValue"]) == ("/wA=", "base64")


def test_a_bad_entry_fails_alone_and_the_largest_body_fits(sqs: Any) -> None:
    url, largest = create(sqs, "limits"), '"' * 2**18
    entries: list[dict[str, Any]] = [{"MessageBody": body} for body in (largest + "x", "\0", "", largest)]
    for name, kind, text in [("a", "String", "x" * 30_000), ("AWS.a", "String", "x"), ("a", "Number", "x")]:
        entries.append({"MessageBody": "x", "MessageAttributes": {name: {"DataType": kind, "StringValue": text}}})
    answer = sqs.send_message_batch(QueueUrl=url, Entries=[{"Id": str(at), **it} for at, it in enumerate(entries)])
    assert [it["Code"] for it in answer["Failed"]] == [
        INVALID,
        "InvalidMessageContents",
        "MissingParameter",
        *[INVALID] * 3,
    ]
    assert [it["Id"] for it in answer["Successful"]] == ["3"]
    assert take(sqs, url)["Body"] == largest
    assert refusal(sqs.send_message, QueueUrl=url, MessageBody="x" * 5_000_000) == INVALID


def test_tools_read_back_what_they_set_and_can_set_nothing_that_is_not_enforced(sqs: Any) -> None:
    tuned = {**FIFO, "DeduplicationScope": "messageGroup", "FifoThroughputLimit": "perMessageGroupId"}
    queue, begun = {"QueueName": "tuned.fifo", "Attributes": tuned}, int(time.time())
    url = sqs.create_queue(**queue, tags={"a": "1", "b": "2"})["QueueUrl"]
    sqs.tag_queue(QueueUrl=url, Tags={"a": "", "A": "é"})
    sqs.untag_queue(QueueUrl=url, TagKeys=["b", "c"])
    assert refusal(sqs.tag_queue, QueueUrl=url, Tags={str(it): "" for it in range(49)}) == INVALID
    assert refusal(sqs.create_queue, **queue, tags={"a": "1"}) == "QueueAlreadyExists"
    assert sqs.list_queue_tags(QueueUrl=url)["Tags"] == {"a": "", "A": "é"}
    for name, on, off in [("KmsMasterKeyId", "k", ""), ("Policy", "{}", ""), ("SqsManagedSseEnabled", "true", "false")]:
        assert refusal(sqs.set_queue_attributes, QueueUrl=url, Attributes={name: on}) == UNSUPPORTED
        sqs.set_queue_attributes(QueueUrl=url, Attributes={name: off})
    read = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    created = int(read["CreatedTimestamp"])
    assert tuned.items() <= read.items() and begun <= created <= time.time()
    create(sqs, "tuned.fifo", **tuned, MessageRetentionPeriod=read["MessageRetentionPeriod"])
    time.sleep(max(0, created + 1 - time.time()))
    sqs.set_queue_attributes(QueueUrl=url, Attributes={"VisibilityTimeout": "5"})
    assert created == int(attribute(sqs, url, "CreatedTimestamp")) < int(attribute(sqs, url, "LastModifiedTimestamp"))
    sqs.delete_queue(QueueUrl=url)
    sqs.create_queue(**queue)
    assert "Tags" not in sqs.list_queue_tags(QueueUrl=url) and int(attribute(sqs, url, "CreatedTimestamp")) > created


def test_a_fifo_receive_takes_several_of_a_group_and_can_be_repeated(sqs: Any) -> None:
    url = create(sqs, "groups.fifo", **FIFO)
    sqs.send_message_batch(QueueUrl=url, Entries=[{"Id": it, "MessageBody": it, "MessageGroupId": "g"} for it in "abc"])
    asked = {"QueueUrl": url, "MaxNumberOfMessages": 2, "ReceiveRequestAttemptId": "first"}
    messages = sqs.receive_message(**asked)["Messages"]
    assert [it["Body"] for it in messages] == ["a", "b"]
    assert sqs.receive_message(**asked)["Messages"] == messages
    for message in messages:
        assert "Messages" not in sqs.receive_message(QueueUrl=url)
        sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
    [expired] = sqs.receive_message(QueueUrl=url, VisibilityTimeout=0)["Messages"]
    [again] = sqs.receive_message(QueueUrl=url, AttributeNames=["All"])["Messages"]
    assert again["Body"] == "c" and "ApproximateFirstReceiveTimestamp" in again["Attributes"]
    assert refusal(sqs.delete_message, QueueUrl=url, ReceiptHandle=expired["ReceiptHandle"]) == INVALID


def test_the_retry_of_an_sdk_gets_the_messages_of_the_lost_answer(proxy: Proxy) -> None:
    sqs, answers = proxy.client(), []

    def retry_once(response: Any, attempts: int, **_: Any) -> int | None:
        answers.append(response[1]["Messages"])
        return 0 if attempts == 1 else None

    sqs.meta.events.register_first("needs-retry.sqs.ReceiveMessage", retry_once)
    sqs.send_message(QueueUrl=create(sqs, "retried"), MessageBody="x")
    assert [sqs.receive_message(QueueUrl="retried")["Messages"]] * 2 == answers


def test_another_proxy_applies_the_attributes_and_takes_the_receipt(sqs: Any) -> None:
    url = create(sqs, "Slow_Jobs", DelaySeconds="1", ReceiveMessageWaitTimeSeconds="20")
    with sidecar.proxy() as other:
        client, begun = other.client(), time.monotonic()
        client.send_message(QueueUrl=url, MessageBody="x")
        [first] = client.receive_message(QueueUrl=url, VisibilityTimeout=0)["Messages"]
        assert time.monotonic() - begun > 0.9
        second = take(client, url)
    late = {"QueueUrl": url, "ReceiptHandle": first["ReceiptHandle"]}
    assert refusal(sqs.change_message_visibility, **late, VisibilityTimeout=5).endswith("MessageNotInflight")
    for message in (first, second, second):
        sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
        assert attribute(sqs, url, "ApproximateNumberOfMessagesNotVisible") == "0"


@pytest.mark.parametrize("guarantee", ["at-least-once", "global-quorum"])
def test_a_duplicate_is_dropped_also_after_its_original_is_deleted(sqs: Any, guarantee: str) -> None:
    declare(f"default/{guarantee}--fifo", guarantee)
    url, ids = f"{guarantee}.fifo", {"MessageGroupId": "g", "MessageDeduplicationId": "1"}
    answer = sqs.send_message_batch(QueueUrl=url, Entries=[{"Id": it, "MessageBody": it, **ids} for it in "ab"])
    got = take(sqs, url)
    assert (got["Body"], [it["MessageId"] for it in answer["Successful"]]) == ("a", [got["MessageId"]] * 2)
    sqs.delete_message(QueueUrl=url, ReceiptHandle=got["ReceiptHandle"])
    sqs.send_message(QueueUrl=url, MessageBody="a", **ids)
    assert attribute(sqs, url) == "0"


def test_a_purged_message_is_no_original_but_a_dead_letter_is(sqs: Any) -> None:
    dead = create(sqs, "purged-dead.fifo", **FIFO)
    policy = json.dumps({"deadLetterTargetArn": arn("purged-dead.fifo"), "maxReceiveCount": 2})
    url = create(sqs, "purged.fifo", **FIFO, RedrivePolicy=policy)
    entries = [{"Id": it, "MessageBody": it, "MessageGroupId": "g"} for it in "ab"]
    sqs.send_message_batch(QueueUrl=url, Entries=entries[:1])
    sqs.purge_queue(QueueUrl=url)
    for _ in range(2):
        sqs.send_message_batch(QueueUrl=url, Entries=entries)
        assert attribute(sqs, url) == "2"
    assert take(sqs, url)["Body"] == "a"
    tercet("queue", "purge", "purged--fifo", "--yes")
    sqs.send_message_batch(QueueUrl=url, Entries=entries[:1])
    for _ in range(2):
        fail(sqs, url)
    assert take(sqs, dead)["Body"] == "a"
    sqs.send_message_batch(QueueUrl=url, Entries=entries)
    assert attribute(sqs, url) == "1" and take(sqs, url)["Body"] == "b"


@pytest.mark.skipif("SQS_FAKETIME" not in os.environ, reason="it needs the path of libfaketime")
def test_the_same_body_is_new_after_five_minutes(sqs: Any) -> None:
    url = create(sqs, "window.fifo", **FIFO)
    sqs.send_message(QueueUrl=url, MessageBody="x", MessageGroupId="g")
    for later, count in [("+270", "1"), ("+6m", "2")]:
        env = {"LD_PRELOAD": os.environ["SQS_FAKETIME"], "FAKETIME": later, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        with sidecar.proxy(env=env) as other:
            other.client().send_message(QueueUrl=url, MessageBody="x", MessageGroupId="g")
        assert attribute(sqs, url) == count


def test_a_queue_that_is_created_again_starts_empty(sqs: Any) -> None:
    for _ in range(2):
        with ThreadPoolExecutor() as pool:
            [url] = set(pool.map(lambda _: create(sqs, "again.fifo", **FIFO), range(3)))
        assert attribute(sqs, url) == "0"
        sqs.send_message(QueueUrl=url, MessageBody="x", MessageGroupId="g")
        assert attribute(sqs, url) == "1"
        sqs.delete_queue(QueueUrl=url)
        assert refusal(sqs.delete_queue, QueueUrl=url) == MISSING


def test_a_message_of_a_deleted_queue_is_no_duplicate_at_another_proxy(sqs: Any) -> None:
    with sidecar.proxy() as other:
        for _ in range(2):
            url = create(sqs, "stale.fifo", **FIFO)
            other.client(attempts=2).send_message(QueueUrl=url, MessageBody="x", MessageGroupId="g")
            assert take(sqs, url)["Body"] == "x"
            sqs.delete_queue(QueueUrl=url)


@pytest.mark.parametrize("end", ["", ".fifo"])
def test_dead_letters_move_to_their_queue_and_back_to_each_source(sqs: Any, end: str) -> None:
    kind, dead, sources = FIFO if end else {}, f"failed{end}", [f"Mail{end}", f"print{end}"]
    create(sqs, dead, **kind)
    urls = [create(sqs, name, **kind, **redrive_to(dead)) for name in sources]
    assert sqs.list_dead_letter_source_queues(QueueUrl=dead)["queueUrls"] == urls
    extra = {"k": {"DataType": "Binary", "BinaryValue": bytes(18_000)}}
    for name in sources:
        sent = sqs.send_message(QueueUrl=name, MessageBody=name, MessageGroupId="g", MessageAttributes=extra)
        fail(sqs, name)
        got = take(sqs, dead)
        assert (got["MessageId"], got["Body"], got["MessageAttributes"]) == (sent["MessageId"], name, extra)
        expected = {"DeadLetterQueueSourceArn": arn(name), "ApproximateReceiveCount": "2"}
        assert expected.items() <= got["Attributes"].items()
        sqs.delete_message(QueueUrl=dead, ReceiptHandle=got["ReceiptHandle"])
    for name in sources:
        sqs.send_message(QueueUrl=name, MessageBody=f"to {name}", MessageGroupId="g", MessageAttributes=extra)
    for _ in range(2):
        for name in sources:
            fail(sqs, name)
        await_count(sqs, dead, 2)
        sqs.start_message_move_task(SourceArn=arn(dead))
        assert attribute(sqs, dead) == attribute(sqs, dead, "ApproximateNumberOfMessagesNotVisible") == "0"
    for name in sources:
        got = take(sqs, name)
        assert (got["Body"], got["MessageAttributes"]) == (f"to {name}", extra)
        assert got["Attributes"]["ApproximateReceiveCount"] == "1"
    sqs.set_queue_attributes(QueueUrl=sources[0], Attributes={"RedrivePolicy": ""})
    sqs.delete_queue(QueueUrl=sources[1])
    assert sqs.list_dead_letter_source_queues(QueueUrl=dead)["queueUrls"] == []


def test_dead_letters_of_a_deleted_source_move_only_to_a_destination(sqs: Any) -> None:
    for name in ["orphans", "adopted"]:
        create(sqs, name)
    create(sqs, "retired", **redrive_to("orphans"))
    sqs.send_message(QueueUrl="retired", MessageBody="left")
    fail(sqs, "retired")
    await_count(sqs, "orphans", 1)
    sqs.delete_queue(QueueUrl="retired")
    assert refusal(sqs.start_message_move_task, SourceArn=arn("orphans")) == "InvalidParameterValue"
    sqs.start_message_move_task(SourceArn=arn("orphans"), DestinationArn=arn("adopted"))
    assert take(sqs, "adopted")["Body"] == "left"


def test_a_move_that_leaves_a_message_in_flight_is_no_success(sqs: Any) -> None:
    dead = create(sqs, "held")
    url = create(sqs, "holding", **redrive_to("held"))
    sqs.send_message(QueueUrl=url, MessageBody="x")
    fail(sqs, url)
    handle = take(sqs, dead)["ReceiptHandle"]
    assert refusal(sqs.start_message_move_task, SourceArn=arn("held")) == "ServiceUnavailable"
    sqs.change_message_visibility(QueueUrl=dead, ReceiptHandle=handle, VisibilityTimeout=0)
    sqs.start_message_move_task(SourceArn=arn("held"))
    assert take(sqs, url)["Body"] == "x"


def test_only_allowed_sources_use_a_dead_letter_queue_and_get_messages_back(sqs: Any) -> None:
    allowed = {"redrivePermission": "byQueue", "sourceQueueArns": [arn("listed")]}
    dead = create(sqs, "choosy", RedriveAllowPolicy=json.dumps(allowed))
    assert json.loads(attribute(sqs, dead, "RedriveAllowPolicy")) == allowed
    listed, other = create(sqs, "listed", **redrive_to("choosy")), create(sqs, "unlisted")
    assert refusal(sqs.set_queue_attributes, QueueUrl=other, Attributes=redrive_to("choosy")) == INVALID
    forged = {"specversion": "1.0", "id": "1", "source": "s", "type": "t", "deadsource": "unlisted", "data": [1]}
    tercet("queue", "publish", "choosy", "--messages", "-", stdin=json.dumps(forged))
    sqs.send_message(QueueUrl=listed, MessageBody="x")
    fail(sqs, listed)
    await_count(sqs, dead, 2)
    assert refusal(sqs.start_message_move_task, SourceArn=arn("choosy")) == INVALID
    assert [attribute(sqs, it) for it in (dead, listed, other)] == ["1", "1", "0"]
    sqs.start_message_move_task(SourceArn=arn("choosy"), DestinationArn=arn("unlisted"))
    assert take(sqs, other)["Body"] == "[1]"


def test_a_dead_letter_queue_counts_redrives_and_purges_what_its_source_keeps(sqs: Any) -> None:
    declare("default/work", "global-quorum")
    url, dead, source = create(sqs, "work"), create(sqs, "work-dead"), arn("work-dead")
    sqs.set_queue_attributes(QueueUrl=url, Attributes=redrive_to("work-dead"))
    assert sqs.list_dead_letter_source_queues(QueueUrl=dead)["queueUrls"] == [url]
    pages = sqs.get_paginator("list_queues").paginate(QueueNamePrefix="work", PaginationConfig={"PageSize": 1})
    assert [page["QueueUrls"] for page in pages] == [[url], [dead]]
    sqs.send_message(QueueUrl=url, MessageBody="x")
    fail(sqs, url)
    sqs.purge_queue(QueueUrl=url)
    assert refusal(sqs.receive_message, QueueUrl=dead) == UNSUPPORTED
    assert refusal(sqs.delete_queue, QueueUrl=url) == UNSUPPORTED
    assert refusal(sqs.start_message_move_task, SourceArn=source, DestinationArn=source) == UNSUPPORTED
    assert (attribute(sqs, url), attribute(sqs, dead)) == ("0", "1")
    sqs.start_message_move_task(SourceArn=source)
    assert (attribute(sqs, url), attribute(sqs, dead)) == ("1", "0")
    fail(sqs, url)
    sqs.purge_queue(QueueUrl=dead)
    assert "Messages" not in sqs.receive_message(QueueUrl=dead)


def test_a_caller_needs_the_secret(proxy: Proxy) -> None:
    assert refusal(sidecar.client(proxy.url, "wrong").list_queues) == "SignatureDoesNotMatch"
    for headers, kind in [({}, "MissingAuthenticationToken"), ({"Origin": "null"}, "AccessDenied")]:
        with pytest.raises(urllib.error.HTTPError) as caught:
            urllib.request.urlopen(urllib.request.Request(proxy.url, b"{}", headers))
        assert (caught.value.code, json.load(caught.value)["__type"]) == (403, f"com.amazonaws.sqs#{kind}")


def test_a_caller_has_only_the_rights_of_the_proxy(sqs: Any, tmp_path: Path) -> None:
    url = create(sqs, "guarded")
    sqs.send_message(QueueUrl=url, MessageBody="x")
    tercet("apply", "-f", "-", stdin='[[tenant]]\nname = "other"\n')
    for name, right in [("viewer", "default=viewer"), ("stranger", "other=tenant-admin")]:
        context = str(tmp_path / name)
        tercet("account", "create", name, "--right", right, "--context-out", context)
        with sidecar.proxy("--context", context, "--sqs-tenant", "default") as limited:
            client = limited.client()
            assert refusal(client.send_message, QueueUrl=url, MessageBody="x") == "AccessDenied"
            assert refusal(client.create_queue, QueueName="new") == "AccessDenied"
            assert refusal(client.tag_queue, QueueUrl=url, Tags={"a": "b"}) == "AccessDenied"
            for action in (client.receive_message, client.purge_queue, client.delete_queue):
                assert refusal(action, QueueUrl=url) == "AccessDenied"
            if name == "viewer":
                assert attribute(client, url) == "1"
    with sidecar.proxy("--context", context, "--sqs-tenant", "other") as own:
        client = own.client()
        created = create(client, "guarded", DelaySeconds="1")
        assert client.list_queues()["QueueUrls"] == [created]
        assert refusal(sqs.purge_queue, QueueUrl=created) == MISSING
    assert attribute(sqs, url) == "1"


@pytest.mark.parametrize("guarantee", ["at-least-once", "global-quorum"])
def test_an_account_can_be_limited_to_one_queue(sqs: Any, guarantee: str, tmp_path: Path) -> None:
    own, other, context = f"own-{guarantee}", create(sqs, "foreign"), str(tmp_path / "context")
    declare(f"default/{own}", guarantee)
    sqs.set_queue_attributes(QueueUrl=own, Attributes={"MaximumMessageSize": "1024", **redrive_to("foreign")})
    tercet("account", "create", own, "--queue", own, "--context-out", context)
    with sidecar.proxy("--context", context) as limited:
        client = limited.client()
        assert client.list_queues()["QueueUrls"] == [create(client, own, **redrive_to("foreign"))]
        assert attribute(client, own, "CreatedTimestamp") == attribute(sqs, own, "CreatedTimestamp")
        assert refusal(client.send_message, QueueUrl=own, MessageBody="x" * 1025) == INVALID
        for body in "ab":
            client.send_message(QueueUrl=own, MessageBody=body)
        client.delete_message(QueueUrl=own, ReceiptHandle=take(client, own)["ReceiptHandle"])
        assert refusal(client.set_queue_attributes, QueueUrl=own, Attributes={"DelaySeconds": "1"}) == "AccessDenied"
        assert refusal(client.delete_queue, QueueUrl=own) == "AccessDenied"
        for action in (client.receive_message, client.purge_queue, client.list_queue_tags):
            assert refusal(action, QueueUrl=other) == "AccessDenied"
    assert tercet("--context", context, "queue", "consume", own, "--count", "1", "--", "cat") == "b"


def test_an_operator_cannot_delete_a_queue_and_the_attempt_purges_nothing(sqs: Any, tmp_path: Path) -> None:
    url, context = create(sqs, "kept"), str(tmp_path / "operator")
    tercet("account", "create", "worker", "--right", "default=operator", "--context-out", context)
    with sidecar.proxy("--context", context, "--sqs-tenant", "default") as limited:
        client = limited.client()
        client.send_message(QueueUrl=create(client, "kept"), MessageBody="x")
        assert refusal(client.delete_queue, QueueUrl=url) == "AccessDenied"
        assert take(client, url)["Body"] == "x"


def test_a_stopping_proxy_waits_for_the_deletion(sqs: Any) -> None:
    url = create(sqs, "stopping", VisibilityTimeout="600")
    sqs.send_message(QueueUrl=url, MessageBody="x")
    with sidecar.proxy("--grace", "10m") as stopping:
        client = stopping.client()
        handle = take(client, url)["ReceiptHandle"]
        stopping.process.terminate()
        with pytest.raises(ClientError, match="ServiceUnavailable"):
            for _ in range(10):
                client.receive_message(QueueUrl=url, WaitTimeSeconds=5)
        client.delete_message(QueueUrl=url, ReceiptHandle=handle)
        assert stopping.process.wait(60) == 0
