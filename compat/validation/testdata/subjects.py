"""subjects.py BROKER REGISTRY: checks which serializers a topic with each strategy and context accepts."""
import itertools
import json
import sys
from collections.abc import Callable

from confluent_kafka import Producer, schema_registry as sr
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

broker, registry = sys.argv[1:]
STRATEGIES = {
    "TopicNameStrategy": sr.topic_subject_name_strategy,
    "RecordNameStrategy": sr.record_subject_name_strategy,
    "TopicRecordNameStrategy": sr.topic_record_subject_name_strategy,
}
admin = AdminClient({"bootstrap.servers": broker})
producer = Producer({"bootstrap.servers": broker, "linger.ms": 0})
names = (f"R{i}" for i in itertools.count())


def avro(client: sr.SchemaRegistryClient, conf: dict) -> tuple:
    schema = {"type": "record", "namespace": "shop", "name": next(names), "fields": []}
    return AvroSerializer(client, json.dumps(schema), conf=conf), {}


def json_schema(client: sr.SchemaRegistryClient, conf: dict) -> tuple:
    return JSONSerializer(json.dumps({"title": next(names), "type": "object"}), client, conf=conf), {}


def protobuf(client: sr.SchemaRegistryClient, conf: dict) -> tuple:
    name = next(names)
    file = descriptor_pb2.FileDescriptorProto(
        name=name + ".proto", package="shop", syntax="proto3", message_type=[{"name": "First"}, {"name": name}])
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop." + name))
    return ProtobufSerializer(message, client, conf), message()


def create(topic: str, strategy: str, context: str) -> None:
    admin.create_topics([NewTopic(topic, 1, 1, config={
        "confluent.value.schema.validation": "true",
        "confluent.value.subject.name.strategy": "io.confluent.kafka.serializers.subject." + strategy,
        "confluent.schema.validation.context.name": context,
    })])[topic].result()


def expect(accepted: bool, topic: str, kind: Callable, strategy: str, path: str = "", in_header: bool = False) -> None:
    conf = {"subject.name.strategy": STRATEGIES[strategy]}
    if in_header:
        conf["schema.id.serializer"] = sr.header_schema_id_serializer
    serializer, value = kind(sr.SchemaRegistryClient({"url": registry + path}), conf)
    context = SerializationContext(topic, MessageField.VALUE, [])
    data = serializer(value, context)
    errors = []
    producer.produce(topic, data, headers=context.headers, on_delivery=lambda error, _: errors.append(error))
    producer.flush(30)
    got = [error and error.name() for error in errors]
    assert got == [None if accepted else "INVALID_RECORD"], (topic, kind.__name__, strategy, path, in_header, got)


sr.SchemaRegistryClient({"url": registry}).set_compatibility(level="NONE")
for own in STRATEGIES:
    create(own, own, "default")
    for kind, used in itertools.product([avro, json_schema, protobuf], STRATEGIES):
        expect(used == own, own, kind, used)
    expect(True, own, avro, own, in_header=True)

    # A GUID is unique in all contexts, whereas a number could happen to be valid in both.
    for topic, context, path, accepted in [
        ("any", "default", "/contexts/.staging", own == "TopicNameStrategy"),
        ("only-default", ".", "/contexts/.staging", False),
        ("staging", ".staging", "/contexts/.staging", True),
        ("not-staging", ".staging", "", False),
    ]:
        create(own + topic, own, context)
        expect(accepted, own + topic, avro, own, path, in_header=True)
    create(own + "number", own, ".other")
    expect(True, own + "number", avro, own, "/contexts/.other")
