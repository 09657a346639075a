"""librdkafka as an application that moves to a standby. It uses partition 0.

    standby.py LIBRARY write ADDR TOPIC FIRST END TRANSACTIONAL_ID
    standby.py LIBRARY read ADDR TOPIC GROUP COUNT OFFSET

write sends the numbers from FIRST to before END one by one, each in a transaction unless the ID is empty. It prints the
first number that it has not written, and the error if there was one.

read prints and commits COUNT committed values, from OFFSET on, or from the group's offset if that is negative. It fails
instead of resetting its position.
"""

import sys
import time

import confluent_kafka as kafka


def write(addr, topic, first, end, transactional_id):
    config = {"bootstrap.servers": addr, "enable.idempotence": True}
    if transactional_id:
        config["transactional.id"] = transactional_id
    producer = kafka.Producer(config)
    if transactional_id:
        producer.init_transactions(60)
    errors = []
    for n in range(int(first), int(end)):
        if transactional_id:
            producer.begin_transaction()
        try:
            producer.produce(topic, str(n), partition=0, on_delivery=lambda error, _: errors.append(error))
            producer.flush()
        except kafka.KafkaException as e:
            errors.append(e)
        if error := errors.pop():
            if transactional_id:
                producer.abort_transaction(60)
            print(n, error)
            return
        if transactional_id:
            producer.commit_transaction(60)
        time.sleep(0.01)
    print(end)


def read(addr, topic, group, count, offset):
    consumer = kafka.Consumer({
        "bootstrap.servers": addr,
        "group.id": group,
        "auto.offset.reset": "error",
        "enable.auto.commit": False,
        "isolation.level": "read_committed",
    })
    if int(offset) < 0:
        consumer.subscribe([topic])
    else:
        consumer.assign([kafka.TopicPartition(topic, 0, int(offset))])
    for _ in range(int(count)):
        message = consumer.poll(60)
        if message is None:
            raise SystemExit("no record for a minute")
        if message.error():
            raise kafka.KafkaException(message.error())
        print(message.value().decode())
        consumer.commit(message, asynchronous=False)
    consumer.close()


{"write": write, "read": read}[sys.argv[2]](*sys.argv[3:])
