"""Runs consuming applications of librdkafka until it is killed.

    applications.py LIBRARY PROPERTIES...

Each PROPERTIES has the properties of one application, separated by spaces. diagnosis_test.go describes the properties
that start with "app.".
"""

import os
import sys
import threading
import time
import traceback

import confluent_kafka as kafka


def consume(properties: dict[str, str]) -> None:
    topic = properties["group.id"]
    work_seconds = int(properties.pop("app.work.ms", "0")) / 1000
    remaining = float(properties.pop("app.freeze.after", "inf"))
    commit = properties.pop("app.commit", "auto")
    consumer = kafka.Consumer(properties | {"enable.auto.commit": commit == "auto"})
    consumer.subscribe([topic])
    while remaining > 0:
        message = consumer.poll(1)
        if message is None:
            continue
        if message.error():
            raise kafka.KafkaException(message.error())
        time.sleep(work_seconds)
        remaining -= 1
        if commit == "record":
            consumer.commit(message, asynchronous=False)
        elif commit == "last":
            last = kafka.TopicPartition(topic, message.partition(), message.offset())
            consumer.commit(offsets=[last], asynchronous=False)
    threading.Event().wait()  # librdkafka's own thread keeps the member in its group


def fail(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


threading.excepthook = fail
for argument in sys.argv[2:]:
    threading.Thread(target=consume, args=[dict(pair.split("=", 1) for pair in argument.split())]).start()
