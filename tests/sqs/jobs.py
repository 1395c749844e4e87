"""Runs a stock worker, and sends it as many jobs as the file `allowed` says. Each job adds its number to `done`.

No visibility timeout ends during the run, so in the end each job must have run once, or as often as its SDK sent it.

Usage: jobs.py celery|dramatiq|sqs-consumer QUEUE JOBS
"""

import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import sidecar
from botocore.handlers import BUILTIN_HANDLERS

GROUPS = 4


def choose(worker: str, sqs: Any, url: str) -> tuple[list[str], Callable[[int], object]]:
    """The worker's command, and the function that sends it a job."""
    import tasks

    def send(number: int) -> None:
        sqs.send_message(QueueUrl=url, MessageBody=f'{{"job":  {number}}}', MessageGroupId=str(number % GROUPS))

    return {
        "celery": ([sys.executable, "-m", "celery", "-A", "tasks", "worker", "--concurrency", "2"], tasks.task.delay),
        "dramatiq": ([sys.executable, "-m", "dramatiq", "tasks", "--processes", "1"], tasks.actor.send),
        "sqs-consumer": (["node", str(Path(__file__).with_name("consumer.cjs")), url], send),
    }[worker]


def held(sqs: Any, url: str) -> int:
    names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    return sum(map(int, sqs.get_queue_attributes(QueueUrl=url, AttributeNames=names)["Attributes"].values()))


def main(worker: str, queue: str, jobs: int) -> None:
    sent: Counter[int] = Counter()
    number = 0
    BUILTIN_HANDLERS.append(("before-send.sqs.SendMessage", lambda **_: sent.update([number])))
    fifo = {"FifoQueue": "true", "ContentBasedDeduplication": "true"} if queue.endswith(".fifo") else {}
    with sidecar.proxy("--cloud", "aws") as proxy:
        proxy.export()
        # This is boto3's default number of attempts.
        sqs = proxy.client(attempts=5)
        url = sqs.create_queue(QueueName=queue, Attributes={"VisibilityTimeout": "3600", **fifo})["QueueUrl"]
        command, send = choose(worker, sqs, url)
        # Two consumers compete for the groups of a FIFO queue.
        processes = [subprocess.Popen(command) for _ in range(2 if fifo else 1)]
        for number in range(jobs):
            while number >= int(Path("allowed").read_text() or 0):
                assert all(it.poll() is None for it in processes), "the worker has ended"
                time.sleep(0.05)
            send(number)
        while held(sqs, url):
            time.sleep(0.2)
        for process in processes:
            process.terminate()
            process.wait()
    done = [int(line) for line in Path("done").read_text().split()]
    print(f"{worker} on {queue}: {jobs} jobs, {sum(sent.values())} sends, {len(done)} runs")
    assert set(done) == set(range(jobs)), "jobs are lost"
    assert not Counter(done) - sent, f"these ran too often: {Counter(done) - sent}"
    for group in range(GROUPS if fifo else 0):
        assert [it for it in done if it % GROUPS == group] == list(range(group, jobs, GROUPS)), done


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
