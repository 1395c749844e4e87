"""Shows that a send fails while only one cloud holds the message. The arguments are the processes of azure and gcp."""

import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import sidecar
from botocore.exceptions import ClientError


def send(sqs: Any, queue: str, body: str) -> str:
    try:
        sqs.send_message(QueueUrl=queue, MessageBody=body, MessageGroupId="g")
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return "sent"


def main() -> None:
    queues, others = ["copies", "copies.fifo"], [int(pid) for pid in sys.argv[1:]]
    with sidecar.proxy("--cloud", "aws", "--timeout", "5s") as proxy, ThreadPoolExecutor() as pool:
        once, patient = proxy.client(), proxy.client(attempts=10)
        patient.create_queue(QueueName=queues[0])
        patient.create_queue(QueueName=queues[1], Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"})
        os.kill(others[0], signal.SIGSTOP)
        assert [send(patient, queue, "first") for queue in queues] == ["sent"] * 2
        os.kill(others[1], signal.SIGSTOP)
        # The second attempt is a duplicate in the FIFO queue.
        for _ in range(2):
            assert list(pool.map(lambda queue: send(once, queue, "second"), queues)) == ["ServiceUnavailable"] * 2
        for pid in others:
            os.kill(pid, signal.SIGCONT)
        assert [send(patient, queue, "second") for queue in queues] == ["sent"] * 2


if __name__ == "__main__":
    main()
