"""The payload of an event or a message: `bytes` are kept exactly, and anything else is JSON."""

from __future__ import annotations

import base64
from typing import Any


def encode(payload: object) -> dict[str, object]:
    if isinstance(payload, bytes):
        return {"payloadBase64": base64.b64encode(payload).decode(), "contentType": "application/octet-stream"}
    return {"payload": payload}


def encode_as_data(payload: object) -> dict[str, object]:
    """The same, as members of a CloudEvent."""
    names = {"payload": "data", "payloadBase64": "data_base64", "contentType": "datacontenttype"}
    return {names[name]: value for name, value in encode(payload).items()}


def decode(answer: dict[str, Any]) -> Any:
    payload = answer.get("payload")
    return exact_bytes(answer) if payload is None else payload


def exact_bytes(answer: dict[str, Any]) -> bytes | None:
    return base64.b64decode(answer["payloadBase64"]) if "payloadBase64" in answer else None
