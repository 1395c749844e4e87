from __future__ import annotations

import json
import os
import subprocess
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from conftest import Proxy, eventually, unique

from tercet import Client, Decision, Error, Reviewer, WaitingEvent, verify


def tercet(*arguments: str) -> str:
    return subprocess.run(["tercet", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def submit(client: Client, *events: object) -> None:
    client.call("POST", f"/v1/tenants/{client.tenant}/events?wait=none", events)


def waiting(reviewer: Reviewer, count: int) -> list[WaitingEvent]:
    eventually(lambda: len(list(reviewer.waiting())) == count)
    return sorted(reviewer.waiting(), key=lambda event: event.id)


def codes(reviewer: Reviewer, *decisions: Decision) -> list[str | None]:
    return [result.error.code if result.error else None for result in reviewer.decide(decisions)]


def test_confirmers_decide_from_their_access_files_and_an_outsider_checks_who(proxy: Proxy, tmp_path: Path) -> None:
    tenant, reviewers, keys = unique(), [], []
    tercet("tenant", "create", tenant, "--confirmers")
    admin = Client(proxy.socket, tenant=tenant, timeout=60)
    with ExitStack() as stack:
        for cloud in ("aws", "gcp"):
            (tmp_path / cloud).mkdir()
            file = str(tmp_path / cloud / "access.toml")
            tercet("account", "create", f"{tenant}-{cloud}", "--confirms", f"{tenant}/{cloud}", "--context-out", file)
            keys.append((cloud, json.loads(tercet("--context", file, "whoami", "-o", "json"))["key"]))
            own = Proxy(tmp_path / cloud, context=file)
            stack.callback(own.kill)
            reviewers.append(Client(own.socket, tenant=tenant, timeout=60).reviewer(cloud))
        aws, gcp = reviewers
        binary: dict[str, object] = {"payloadBase64": "AP8=", "contentType": "application/octet-stream"}
        submit(admin, {"id": "a/ä", "source": "/shop", "payload": {"amount": 5}}, {"id": "b"} | binary)
        (good, bad), _ = waiting(aws, 2), waiting(gcp, 2)
        assert (good.payload, bad.payload) == ({"amount": 5}, b"\0\xff")

        assert codes(admin.reviewer("aws"), Decision(good, "confirm")) == ["forbidden"]
        assert codes(
            aws,
            Decision(replace(good, tag="no tag"), "confirm"),
            Decision(good, "confirm", "x" * 1025),
            Decision(good, "confirm", 'ü "\n\x1b'),
            Decision(replace(bad, content_hash=good.content_hash), "reject"),
            Decision(bad, "reject"),
        ) == ["invalid_request", "invalid_request", None, "unknown_content", None]
        aws.confirm(good)
        with pytest.raises(Error) as refused:
            aws.reject(good)
        assert (refused.value.code, list(aws.waiting())) == ("already_voted", [])
        gcp.confirm(good)
        gcp.reject(bad)

    trust = verify.load_trust(Path(os.environ["TERCET_CONTEXT"]).with_name("trust.json"))
    cases: list[Any] = [(good, "confirmed", 'ü "\n\x1b', {"expect": "rejected"}), (bad, "rejected", "", {})]
    for event, kind, reason, other in cases:
        eventually(partial(has_export, admin, event))
        export = admin.events.decisions(event.id, source=event.source)
        outcome = verify.decisions(export, trust, keys, expect=kind)
        with pytest.raises(verify.Refused, match=f"its kind is {kind}"):
            verify.decisions(export, trust, keys, **other)
        assert (outcome.kind, outcome.id, outcome.decisions[0].reason) == (kind, event.id, reason)
        with pytest.raises(verify.Refused, match="only at aws"):
            verify.decisions(export, trust, keys[:1])
        with pytest.raises(ValueError):
            verify.decisions(export, trust, [])
    read = admin.call("GET", f"/v1/tenants/{tenant}/events/a%2F%C3%A4?source=/shop&decisions=true")
    assert [(it["decision"]["cloud"], it["key"]) for it in read["confirmation"]["decisions"]] == keys


def has_export(client: Client, event: WaitingEvent) -> bool:
    try:
        return bool(client.events.decisions(event.id, source=event.source))
    except Error:
        return False


def test_an_operator_pages_through_a_manual_tenant_and_decides(proxy: Proxy) -> None:
    client = Client(proxy.socket, tenant=unique(), timeout=60)
    tercet("tenant", "create", client.tenant, "--manual")
    submit(client, *({"id": f"{n:03}"} for n in range(257)))
    reviewer = client.reviewer("aws")
    first, second, *rest = waiting(reviewer, 257)
    unknown = Decision(replace(first, id="unknown"), "confirm")
    decisions = Decision(first, "confirm"), unknown, Decision(second, "reject")
    assert codes(reviewer, *decisions) == [None, "unknown_event", None]
    assert waiting(reviewer, 255) == rest
    invalid = Decision(replace(first, tag=""), "confirm")
    assert codes(reviewer, *[invalid] * 256, decisions[0]) == [*["invalid_request"] * 256, None]
    for wrong, code in (
        (client.reviewer("moon"), "invalid_request"),
        (Client(proxy.socket).reviewer("aws"), "not_manual"),
    ):
        with pytest.raises(Error) as refused:
            next(wrong.waiting())
        assert refused.value.code == code
