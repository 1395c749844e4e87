"""The text form of certificates (PROTOCOL.md, "Text form"). Only base64 characters count, so it survives quoting."""

from __future__ import annotations

import base64
import re

from .encoding import require, sha256

BEGIN, END = b"BEGINTERCETCERTIFICATE", b"ENDTERCETCERTIFICATE"
DAMAGED = "the text was changed in transit or cut short; copy it again, from its BEGIN line to its END line"
SEVERAL = "the text has several different blocks; save each in a file of its own"


def binary_certificate(data: bytes) -> bytes:
    """The binary form of a certificate in either form. It is not verified."""
    # A binary file is never searched, because its payload may quote another certificate.
    if re.sub(rb"[^!-~]", b"", data[:128]).startswith(b"tercet/v1/"):
        return data
    # An e-mail saved as raw source has the padding in quoted-printable, as `=3D`.
    text = re.sub(rb"[^A-Za-z0-9+/=]", b"", data).replace(b"=3D", b"").replace(b"=", b"")
    if BEGIN not in text:
        require(END not in text, DAMAGED)
        return data
    # A reply may quote the same block again.
    blocks = {read_block(rest) for rest in text.split(BEGIN)[1:]}
    require(len(blocks) == 1 and not re.search(rb"(BEGIN|END)TERCETEVIDENCE", text), SEVERAL)
    return blocks.pop()


def read_block(rest: bytes) -> bytes:
    block, end, _ = rest.partition(END)
    head, body = block[:24], block[24:]
    require(end and len(body) % 4 != 1, DAMAGED)
    data = base64.b64decode(body + b"=" * (-len(body) % 4))
    require(head == b"Checksum" + sha256(data)[:8].hex().encode(), DAMAGED)
    require(base64.b64encode(data).rstrip(b"=") == body, DAMAGED)
    return data
