"""Starts proxies for the cluster in $TERCET_CONTEXT, and makes boto3 clients that reach nothing else."""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

for variable in [it for it in os.environ if it.startswith("AWS_")]:
    del os.environ[variable]
os.environ.update(
    AWS_EC2_METADATA_DISABLED="true",
    AWS_CONFIG_FILE=os.devnull,
    AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    no_proxy="127.0.0.1",
)


@dataclass
class Proxy:
    process: subprocess.Popen[bytes]
    socket: str
    url: str
    secret: str

    def client(self, attempts: int = 1) -> Any:
        return client(self.url, self.secret, attempts)

    def export(self) -> None:
        """Points the AWS clients of this process and of its children at this proxy."""
        os.environ.update(
            AWS_ENDPOINT_URL=self.url,
            AWS_REGION="us-east-1",
            AWS_DEFAULT_REGION="us-east-1",
            AWS_ACCESS_KEY_ID="tercet",
            AWS_SECRET_ACCESS_KEY=self.secret,
        )


def client(url: str, secret: str, attempts: int = 1) -> Any:
    return boto3.client(
        "sqs",
        endpoint_url=url,
        region_name="us-east-1",
        aws_access_key_id="tercet",
        aws_secret_access_key=secret,
        config=Config(retries={"total_max_attempts": attempts}),
    )


@contextmanager
def proxy(*options: str, env: dict[str, str] | None = None) -> Iterator[Proxy]:
    with tempfile.TemporaryDirectory() as folder:
        socket, secret = f"{folder}/proxy.sock", Path(folder, "secret")
        command = ["tercet", "proxy", "-o", "json", "--socket", socket, "--sqs", "0", "--sqs-secret-file", str(secret)]
        env = {**os.environ, "TERCET_STATE_DIR": folder, **(env or {})}
        with subprocess.Popen([*command, *options], stdout=subprocess.PIPE, env=env) as process:
            try:
                assert process.stdout
                url = json.loads(process.stdout.readline())["sqs"]["url"]
                yield Proxy(process, socket, url, secret.read_text())
            finally:
                process.kill()


def tercet(*arguments: str, stdin: str = "") -> str:
    return subprocess.check_output(["tercet", *arguments], input=stdin.encode()).decode()


def declare(name: str, guarantee: str = "at-least-once") -> None:
    tercet("apply", "-f", "-", stdin=f'[[queue]]\nname = "{name}"\nhome = "aws"\nguarantee = "{guarantee}"\n')
