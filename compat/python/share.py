"""librdkafka's share consumer.

    share.py LIBRARY ADDRESS GROUP TOPIC DELIVERIES
    share.py LIBRARY ADDRESS GROUP TOPIC work

The client prints so many deliveries as value/delivery count. It rejects the value "reject", releases the value
"release", and accepts all others.

With "work", the client runs until it is killed, and each value is NAME@TIME. The client releases a record before TIME,
and accepts it from then on. After the broker has answered the acknowledgement, the client prints
"delivery VALUE COUNT TIME". Times are Unix milliseconds.
"""

import sys
import time

import confluent_kafka as kafka


def work(consumer: kafka.ShareConsumer) -> None:
    while True:
        lines: list[str] = []
        for message in consumer.poll(0.2):
            if message.error():
                raise kafka.KafkaException(message.error())
            now = time.time_ns() // 1_000_000
            value = message.value().decode()
            fails = now < int(value.split("@")[1])
            consumer.acknowledge(message, kafka.AcknowledgeType.RELEASE if fails else kafka.AcknowledgeType.ACCEPT)
            lines.append(f"delivery {value} {message.delivery_count()} {now}\n")
        lines += [f"failed acknowledgement: {failure}\n" for failure in consumer.commit_sync().values() if failure]
        print("".join(lines), end="", flush=True)


address, group, topic, deliveries = sys.argv[2:]
outcomes = {"reject": kafka.AcknowledgeType.REJECT, "release": kafka.AcknowledgeType.RELEASE}
with kafka.ShareConsumer({"bootstrap.servers": address, "group.id": group, "share.acknowledgement.mode": "explicit"}) as consumer:
    consumer.subscribe([topic])
    if deliveries == "work":
        work(consumer)
    left = int(deliveries)
    while left > 0:
        for message in consumer.poll(0.2):
            if message.error():
                raise kafka.KafkaException(message.error())
            value = message.value().decode()
            print(f"{value}/{message.delivery_count()}")
            consumer.acknowledge(message, outcomes.get(value, kafka.AcknowledgeType.ACCEPT))
            left -= 1
        for failure in consumer.commit_sync().values():
            if failure:
                raise failure
