"""Applies queues.tf, plans again and destroys it. The argument is the folder with OpenTofu and its AWS provider."""

import shutil
import subprocess
import sys
from pathlib import Path

import sidecar


def tofu(*arguments: str) -> None:
    subprocess.check_call([f"{sys.argv[1]}/bin/tofu", *arguments, "-no-color", "-input=false"])


def main() -> None:
    shutil.copy(Path(__file__).with_name("queues.tf"), ".")
    with sidecar.proxy() as proxy:
        proxy.export()
        sqs = proxy.client()
        tofu("init", f"-plugin-dir={sys.argv[1]}/plugins")
        tofu("apply", "-auto-approve")
        [url] = sqs.list_dead_letter_source_queues(QueueUrl="orders-dead")["queueUrls"]
        assert sqs.list_queue_tags(QueueUrl=url)["Tags"] == {"team": "shop"}
        tofu("plan", "-detailed-exitcode")
        tofu("destroy", "-auto-approve")
        assert "QueueUrls" not in sqs.list_queues()


if __name__ == "__main__":
    main()
