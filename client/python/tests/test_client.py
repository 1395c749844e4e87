from __future__ import annotations

import os
import re
import subprocess
from datetime import datetime, timedelta, timezone
from functools import partial
from itertools import islice
from pathlib import Path

import pytest
from conftest import Proxy, eventually, unique

from tercet import Client, Conflict, Error, Rewound, verify


def test_an_event_is_read_back_and_its_certificate_verifies_offline(client: Client) -> None:
    id = unique() + "/ä ?#"
    receipt = client.events.submit(id, {"amount": 5}, source="/shop")
    event = client.events.get(id, source="/shop")
    assert (event.payload, event.content_hash) == ({"amount": 5}, receipt.content_hash)
    with pytest.raises(Error) as refused:
        client.events.submit(id, {"amount": 6}, source="/shop")
    assert (refused.value.code, refused.value.retryable) == ("id_reuse", False)

    trust = verify.load_trust(Path(os.environ["TERCET_CONTEXT"]).with_name("trust.json"))
    certificate = client.events.certificate(id, source="/shop")
    proven = verify.certificate(certificate, trust)
    assert (proven.source, proven.id, proven.payload) == ("/shop", id, b'{"amount":5}')
    for forged in (certificate.replace(b'"amount":5', b'"amount":6'), certificate[:-1], b""):
        with pytest.raises(verify.Refused):
            verify.certificate(forged, trust)


def test_bytes_are_kept_exactly(client: Client) -> None:
    receipt = client.events.submit(unique(), b"\0\xff")
    assert client.events.get(receipt.id).payload == b"\0\xff"


def test_a_value_is_swapped_only_at_its_version(client: Client) -> None:
    name = unique() + "/a"
    assert client.values.get(name) is None
    first = client.values.put(name, "1", version=0)
    second = client.values.put(name, "2", version=first.version)
    with pytest.raises(Conflict):
        client.values.put(name, "3", version=first.version)
    assert client.values.list(name[:-1]) == [second]
    assert client.values.delete(name, version=second.version)
    assert not client.values.delete(name)


def test_a_message_that_is_given_back_is_delivered_again(client: Client) -> None:
    name = unique()
    client.call("PUT", f"/v1/objects/queue/default/{name}", {"home": "aws", "lease": "60s"})
    queue = client.queue(name)
    queue.publish("job", b"\0\xff", group="g", ttl=600)
    [first] = queue.receive(wait=20)
    queue.extend(first, 120)
    queue.give_back(first, delay=0)
    [second] = queue.receive(wait=20)
    assert (second.id, second.payload, second.deliveries) == ("job", b"\0\xff", 2)
    queue.acknowledge(second)
    assert queue.receive() == []


def test_a_dead_letter_has_its_reason_and_is_redriven_or_purged(client: Client) -> None:
    name = unique()
    client.call("PUT", f"/v1/objects/queue/default/{name}", {"home": "aws", "lease": "60s", "max_deliveries": 1})
    queue = client.queue(name)
    for id in ("a", "b"):
        queue.publish(id, 1)
        queue.give_back(*queue.receive(wait=20))
    assert [(it.id, it.reason) for it in queue.dead_letters()] == [("a", "max-deliveries"), ("b", "max-deliveries")]
    assert (queue.redrive([]), queue.redrive(["b", "unknown"]), queue.purge(dead=True)) == (0, 1, 1)
    assert [it.id for it in queue.receive(max=2, wait=20)] == ["b"]


def test_a_loop_that_hangs_loses_the_role_and_goes_on_with_a_higher_token(client: Client) -> None:
    role = client.role(unique())
    client.call("PUT", f"/v1/objects/role/default/{role.name}", {"lease": "3s"})
    a, b = role.lead("host_a"), role.lead("b.example.com")
    first, second = next(a), next(b)
    assert first.remaining() == 0
    b.close()
    assert first.fencing_token < second.fencing_token < next(a).fencing_token
    a.close()


def test_a_loop_raises_for_a_role_that_does_not_exist(client: Client) -> None:
    with pytest.raises(Error) as refused:
        next(client.role("misspelled").lead("a"))
    assert refused.value.code == "unknown_lease"


def test_a_port_needs_the_token(tmp_path: Path) -> None:
    proxy = Proxy(tmp_path, "--listen", "127.0.0.1:0", "--token-file", str(tmp_path / "token"))
    try:
        eventually(lambda: proxy.log.read_text().endswith("\n"))
        url = re.findall("http://[0-9.:]+", proxy.log.read_text())[0]
        assert Client(url, token=(tmp_path / "token").read_text()).values.list(unique()) == []
        with pytest.raises(Error) as refused:
            Client(url).values.list()
        assert refused.value.code == "unauthenticated"
    finally:
        proxy.kill()


def test_the_feed_has_typed_events_and_resumes_at_a_cursor(client: Client) -> None:
    subject, time = unique(), datetime(2027, 1, 4, 10, tzinfo=timezone(timedelta(hours=1)))
    submit = partial(client.events.submit, source="/shop", type="payment", subject=subject, time=time, wait="sealed")
    submit(f"{subject}-1", b"\0\xff")
    submit(f"{subject}-2", {"cents": 90}, supersedes=f"{subject}-1")
    with pytest.raises(ValueError):
        client.events.submit(subject, 1, subject=subject)
    subprocess.run(["tercet", "audit", "snapshot"], check=True, stdout=subprocess.DEVNULL)

    first, second = islice(client.events.feed(subject=subject), 2)
    assert (first.payload, first.type, first.time) == (b"\0\xff", "payment", "2027-01-04T09:00:00Z")
    assert (second.payload, second.supersedes) == ({"cents": 90}, ("/shop", first.id))
    assert [event.id for event in client.events.feed(first.cursor, subject=subject, follow=False)] == [second.id]
    with pytest.raises(Rewound) as rewound:
        next(client.events.feed("1-0000000000000000"))
    assert rewound.value.resume_from == "0"

    skipped: list[str] = []
    assert not list(client.events.feed(subject="nobody", follow=False, on_skip=skipped.append))
    assert not list(client.events.feed(skipped[-1], subject=subject, follow=False))
    assert not list(client.events.feed("now", subject=subject, follow=False))
