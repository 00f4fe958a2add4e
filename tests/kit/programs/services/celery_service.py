"""Celery tasks for a forking pool. The queue and the results are files in the directory QUEUE."""

import os

from celery import Celery
from wsgi_service import count

directory = os.environ["QUEUE"]
app = Celery("celery_service", broker="filesystem://", backend=f"file://{directory}")
app.conf.broker_transport_options = {"data_folder_in": directory, "data_folder_out": directory}


@app.task
def call() -> int:
    return count()


if __name__ == "__main__":
    print(sorted(each.get(timeout=60) for each in [call.delay() for _ in range(20)]))
