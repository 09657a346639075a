"""Writes the numbers 0, 1, 2, ... with librdkafka, and reads them in a group that has the topic's name.

    write_and_read.py PROPERTIES TOPIC STOP-FILE

It prints "wrote PARTITION NUMBER" for each acknowledged record and "read PARTITION NUMBER" for each consumed one.
Once STOP-FILE exists, it prints "flushed" after the last acknowledgement, and only reads. It exits at the first error
that the client does not handle by itself.
"""

import itertools
import sys
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer


def report(verb: str, error: KafkaError | None, message: Message) -> None:
    if error:
        sys.exit(f"failed: {error}")
    print(verb, message.partition(), int(message.value()), flush=True)


def exit_if_fatal(error: KafkaError) -> None:
    # After a failed login or certificate check, librdkafka would retry forever.
    if error.fatal() or error.code() == KafkaError._AUTHENTICATION or "verify failed" in error.str():
        sys.exit(f"failed: {error}")


def read(consumer: Consumer) -> None:
    for message in consumer.consume(1000, timeout=0.02):
        report("read", message.error(), message)


def main(properties: Path, topic: str, stop: Path) -> None:
    settings = dict(line.split("=", 1) for line in properties.read_text().splitlines()) | {"error_cb": exit_if_fatal}
    producer = Producer(settings | {"enable.idempotence": True})
    consumer = Consumer(settings | {"group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    for value in map(str, itertools.count()):
        if stop.exists():
            break
        producer.produce(topic, value, value, on_delivery=lambda error, message: report("wrote", error, message))
        producer.poll(0)
        read(consumer)
    producer.flush()
    print("flushed", flush=True)
    while True:
        read(consumer)


main(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3]))
