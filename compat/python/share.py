"""librdkafka's share consumer.

    share.py LIBRARY ADDRESS GROUP TOPIC DELIVERIES

The client prints so many deliveries as value/delivery count. It rejects the value "reject", releases the value
"release", and accepts all others.
"""

import sys

import confluent_kafka as kafka

address, group, topic, deliveries = sys.argv[2:]
outcomes = {"reject": kafka.AcknowledgeType.REJECT, "release": kafka.AcknowledgeType.RELEASE}
left = int(deliveries)
with kafka.ShareConsumer({"bootstrap.servers": address, "group.id": group, "share.acknowledgement.mode": "explicit"}) as consumer:
    consumer.subscribe([topic])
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
