"""Registers a new schema for each record, with only OAuth credentials, and prints the number of records.

Usage: oauth.py BOOTSTRAP REGISTRY TOKEN_ENDPOINT SECONDS
"""
import json
import sys
import time

from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.serialization import MessageField, SerializationContext

bootstrap, url, endpoint, seconds = sys.argv[1:]
errors = []
producer = Producer({
    "bootstrap.servers": bootstrap,
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "OAUTHBEARER",
    "sasl.oauthbearer.method": "oidc",
    "sasl.oauthbearer.token.endpoint.url": endpoint,
    "sasl.oauthbearer.client.id": "python",
    "sasl.oauthbearer.client.secret": "secret",
    "error_cb": errors.append,
})
registry = SchemaRegistryClient({
    "url": url,
    "bearer.auth.credentials.source": "OAUTHBEARER",
    "bearer.auth.issuer.endpoint.url": endpoint,
    "bearer.auth.client.id": "python",
    "bearer.auth.client.secret": "secret",
    "bearer.auth.scope": "registry",
    "bearer.auth.logical.cluster": "unused",
    "bearer.auth.identity.pool.id": "unused",
})
records = 0
last_success = time.monotonic()
end = time.monotonic() + float(seconds)
while time.monotonic() < end:
    schema = {"type": "record", "name": "R", "fields": [{"name": f"f{records}", "type": "int", "default": 0}]}
    try:
        value = AvroSerializer(registry, json.dumps(schema))({}, SerializationContext("python", MessageField.VALUE))
    except SchemaRegistryError as error:
        # The client renews a token after 80 % of its lifetime. With five seconds, that can be too late.
        if error.http_status_code != 401 or time.monotonic() > last_success + 10:
            raise
        time.sleep(0.2)
        continue
    last_success = time.monotonic()
    producer.produce("python", value, on_delivery=lambda error, _: error and errors.append(error))
    assert producer.flush(30) == 0
    assert not errors, errors
    records += 1
    time.sleep(0.2)
print("records", records)
