"""The Celery and Dramatiq applications of jobs.py."""

import os
import time

import dramatiq
from celery import Celery
from dramatiq_sqs import SQSBroker

URL, SECRET = os.environ["AWS_ENDPOINT_URL"], os.environ["AWS_SECRET_ACCESS_KEY"]


def record(number: int) -> None:
    time.sleep(0.05)
    with open("done", "a") as done:
        done.write(f"{number}\n")


app = Celery(broker=URL.replace("http://", f"sqs://tercet:{SECRET}@"))
app.conf.update(task_acks_late=True, task_default_queue="jobs")
task = app.task(record)

dramatiq.set_broker(SQSBroker(endpoint_url=URL))
actor = dramatiq.actor(record, queue_name="jobs")
