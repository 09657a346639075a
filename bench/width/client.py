"""Does the work of ottla produce or ottla consume with Confluent's client, and prints its CPU time to a file.

The arguments are the broker's address, the registry's URL, the job (produce, consume or where), the format, the topic,
the number of records, the file for the time, and for "where" a path and the number that its value must exceed. The
format "text" leaves the bytes unchanged.
"""
import base64
import json
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, avro, protobuf
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool, json_format, message_factory

broker, url, job, fmt, topic, count, report, *condition = sys.argv[1:]
config = {"bootstrap.servers": broker}
context = SerializationContext(topic, MessageField.VALUE)
latest = {"auto.register.schemas": False, "use.latest.version": True}
compact = json.JSONEncoder(separators=(",", ":")).encode


def message_class() -> Callable[[], object]:
    """Returns the class that protoc would generate for the topic's schema."""
    with urllib.request.urlopen(f"{url}/subjects/{topic}-value/versions/latest?format=serialized") as response:
        file = descriptor_pool.Default().AddSerializedFile(base64.b64decode(json.load(response)["schema"]))
    message: Callable[[], object] = message_factory.GetMessageClass(file.message_types_by_name["R"])
    return message


def encoder() -> Callable[[bytes], bytes | str]:
    """Returns a function from a line to a record's value."""
    if fmt == "avro":
        serialize = avro.AvroSerializer(SchemaRegistryClient({"url": url}), conf=latest)
        return lambda line: serialize(json.loads(line), context)
    if fmt == "protobuf":
        message = message_class()
        serialize = protobuf.ProtobufSerializer(message, SchemaRegistryClient({"url": url}), latest)
        return lambda line: serialize(json_format.ParseDict(json.loads(line), message()), context)
    return (lambda line: compact(json.loads(line))) if fmt == "json" else (lambda line: line[:-1])


def decoder() -> Callable[[bytes], Any]:
    """Returns a function from a record's value to a dictionary."""
    if fmt == "avro":
        deserialize = avro.AvroDeserializer(SchemaRegistryClient({"url": url}))
        return lambda value: deserialize(value, context)
    if fmt == "protobuf":
        deserialize = protobuf.ProtobufDeserializer(message_class())
        return lambda value: json_format.MessageToDict(
            deserialize(value, context), always_print_fields_with_no_presence=True, preserving_proto_field_name=True)
    return json.loads


def produce() -> None:
    producer = Producer({**config, "enable.idempotence": True, "queue.buffering.max.messages": 0})
    encode = encoder()
    for line in sys.stdin.buffer:
        producer.produce(topic, encode(line))
    producer.flush()


def values() -> Iterator[bytes]:
    consumer = Consumer({**config, "group.id": "unused", "enable.auto.commit": False})
    partitions = consumer.list_topics(topic).topics[topic].partitions
    consumer.assign([TopicPartition(topic, p, OFFSET_BEGINNING) for p in partitions])
    left = int(count)
    while left > 0:
        messages = consumer.consume(min(left, 1000), 1)
        left -= len(messages)
        for message in messages:
            yield message.value()


def consume() -> None:
    write = sys.stdout.buffer.write
    if fmt == "text":
        for value in values():
            write(value + b"\n")
        return
    decode = decoder()
    path = condition[0].split(".") if job == "where" else []
    for value in values():
        field = record = decode(value)
        for name in path:
            field = field[name]
        if not path or field > int(condition[1]):
            write(compact(record).encode() + b"\n")


start = time.process_time_ns()
if job == "produce":
    produce()
else:
    consume()
sys.stdout.flush()
with open(report, "w") as out:
    json.dump({"CPU": time.process_time_ns() - start}, out)
