"""Writes and reads orders, with the settings of `ottla app create --file settings.json`."""

import json
import sys
import tempfile
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

TOPIC = "orders"
VALUE = SerializationContext(TOPIC, MessageField.VALUE)
SCHEMA = """{"type": "record", "name": "Order", "fields": [
  {"name": "item", "type": "string"}, {"name": "quantity", "type": "int"}]}"""

Settings = dict[str, dict[str, str]]


def open_registry(settings: Settings) -> SchemaRegistryClient:
    ca = settings["kafka"].get("ssl.ca.pem")
    if ca is None:
        return SchemaRegistryClient(settings["registry"])
    # The registry has the same CA as the brokers. Its client takes only a file, which it reads at once.
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(ca)
        file.flush()
        return SchemaRegistryClient({**settings["registry"], "ssl.ca.location": file.name})


def produce(settings: Settings, item: str, quantity: int) -> None:
    def report(error: KafkaError | None, record: Message) -> None:
        if error:
            raise KafkaException(error)
        print(f"wrote offset {record.offset()} of partition {record.partition()}")

    serialize = AvroSerializer(open_registry(settings), SCHEMA)
    value = serialize({"item": item, "quantity": quantity}, VALUE)
    producer = Producer({**settings["kafka"], "enable.idempotence": True})
    producer.produce(TOPIC, key=item, value=value, on_delivery=report)
    producer.flush()


def consume(settings: Settings) -> None:
    deserialize = AvroDeserializer(open_registry(settings))
    options = {"auto.offset.reset": "earliest", "enable.auto.offset.store": False}
    consumer = Consumer({**settings["kafka"], **settings["consumer"], **options})
    consumer.subscribe([TOPIC])
    try:
        while True:
            record = consumer.poll(1)
            if record is None:
                continue
            if record.error():
                raise KafkaException(record.error())
            order = deserialize(record.value(), VALUE)
            if order is not None:
                print(f"{order['quantity']} x {order['item']}", flush=True)
            # Only a record that has been handled is committed, so a crash loses none.
            consumer.store_offsets(record)
    except KeyboardInterrupt:
        pass
    finally:
        consumer.close()


def main() -> None:
    match sys.argv[1:]:
        case [path, "produce", item, quantity]:
            produce(json.loads(Path(path).read_text()), item, int(quantity))
        case [path, "consume"]:
            consume(json.loads(Path(path).read_text()))
        case _:
            sys.exit("usage: orders.py SETTINGS produce ITEM QUANTITY | SETTINGS consume")


if __name__ == "__main__":
    main()
