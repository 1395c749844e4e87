"""The Celery application of jobs.py."""

import os
import time

from celery import Celery

app = Celery(broker=os.environ["SQS_URL"].replace("http://", f"sqs://tercet:{os.environ['SQS_SECRET']}@"))
app.conf.update(task_acks_late=True, broker_transport_options={"region": "us-east-1", "visibility_timeout": 15})


def record(number: int) -> None:
    time.sleep(0.02)
    with open("done", "a") as done:
        done.write(f"{number}\n")


job = app.task(record)
