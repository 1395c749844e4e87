"""Runs a stock worker, and sends it as many jobs as the file `allowed` says. Each job adds its number to `done`.

Usage: jobs.py celery | jobs.py sqs-consumer NODE_MODULES
"""

import itertools
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import sidecar


def produce(worker: list[str], send: Callable[[int], object]) -> None:
    process = subprocess.Popen(worker)
    for number in itertools.count():
        while number >= int(Path("allowed").read_text() or 0):
            assert process.poll() is None, "the worker has ended"
            time.sleep(0.05)
        send(number)


def main() -> None:
    here = Path(__file__).parent
    with sidecar.proxy() as proxy:
        os.environ.update(SQS_URL=proxy.url, SQS_SECRET=proxy.secret, PYTHONPATH=str(here))
        if sys.argv[1] == "celery":
            import tasks

            produce([sys.executable, "-m", "celery", "-A", "tasks", "worker", "--concurrency", "2"], tasks.job.delay)
        else:
            # This is boto3's default number of attempts.
            sqs = proxy.client(attempts=5)
            url = sqs.create_queue(QueueName="jobs", Attributes={"VisibilityTimeout": "15"})["QueueUrl"]
            os.environ["NODE_PATH"] = sys.argv[2]
            worker = ["node", str(here / "consumer.cjs"), url]
            produce(worker, lambda number: sqs.send_message(QueueUrl=url, MessageBody=f'{{"job":  {number}}}'))


if __name__ == "__main__":
    main()
