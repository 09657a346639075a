"""Python clients at listeners that ask who they are: kafka-python and confluent-kafka (librdkafka).

    secure.py LIBRARY CASE...

A case is name=value pairs with & between them: name, addr, protocol, and as it needs them ca, cert (PEM files),
mechanism, user, password, token (a file), seconds, patience (how long to wait for what may never come). The client sends records to the topic NAME, for so many seconds
where it says so, and reads all of them back. It prints "NAME: ok", "NAME: refused" where it may not come in, or
"NAME: denied" where it may not use the topic.
"""

import sys
import time


def kafka_python(c):
    import kafka
    from kafka.errors import KafkaError, TopicAuthorizationFailedError

    patience = int(c["patience"])
    options = {"bootstrap_servers": c["addr"], "security_protocol": c["protocol"], "ssl_cafile": c.get("ca"), "ssl_certfile": c.get("cert"), "ssl_keyfile": c.get("cert")}
    if "mechanism" in c:
        options |= {"sasl_mechanism": c["mechanism"], "sasl_plain_username": c.get("user"), "sasl_plain_password": c.get("password")}
    try:
        producer = kafka.KafkaProducer(**options, api_version=(2, 6), max_block_ms=1000 * patience, retries=0)
        sent = 0
        try:
            for _ in rounds(c):
                producer.send(c["name"], b"value", partition=0).get(timeout=patience)
                sent += 1
        finally:
            producer.close(timeout=5)
        consumer = kafka.KafkaConsumer(**options, api_version=(2, 6), consumer_timeout_ms=1000 * patience, auto_offset_reset="earliest")
        partition = kafka.TopicPartition(c["name"], 0)
        consumer.assign([partition])
        consumer.seek_to_beginning(partition)
        for _ in range(sent):
            next(consumer)
        consumer.close()
    except TopicAuthorizationFailedError:
        return "denied"
    except KafkaError as e:
        print(repr(e), file=sys.stderr)
        return "refused"
    return "ok"


def confluent(c):
    import confluent_kafka as kafka

    refused, denied = [], []

    def failed(e):
        if e.code() in (kafka.KafkaError._AUTHENTICATION, kafka.KafkaError._SSL, kafka.KafkaError._ALL_BROKERS_DOWN):
            refused.append(e)

    def delivered(e, _):
        if e is not None and e.code() == kafka.KafkaError.TOPIC_AUTHORIZATION_FAILED:
            denied.append(e)

    options = {"bootstrap.servers": c["addr"], "security.protocol": c["protocol"], "error_cb": failed}
    if "ca" in c:
        options["ssl.ca.location"] = c["ca"]
    if "cert" in c:
        options |= {"ssl.certificate.location": c["cert"], "ssl.key.location": c["cert"]}
    if "mechanism" in c:
        options["sasl.mechanism"] = c["mechanism"]
    if "user" in c:
        options |= {"sasl.username": c["user"], "sasl.password": c["password"]}
    if "token" in c:
        with open(c["token"], encoding="utf-8") as f:
            token = f.read()
        options["oauth_cb"] = lambda _: (token, time.time() + 600)
    producer = kafka.Producer(options)
    sent, deadline = 0, time.monotonic() + 60
    for _ in rounds(c):
        producer.produce(c["name"], b"value", partition=0, on_delivery=delivered)
        sent += 1
        while producer.flush(0.2) and not refused:
            if time.monotonic() > deadline + float(c.get("seconds", 0)):
                raise SystemExit(f"{c['name']}: neither sent nor refused")
        if refused:
            print(refused[0], file=sys.stderr)
            producer.purge()
            return "refused"
        if denied:
            return "denied"
    consumer = kafka.Consumer(options | {"group.id": c["name"]})
    consumer.assign([kafka.TopicPartition(c["name"], 0, 0)])
    while sent > 0:
        m = consumer.poll(1)
        if m is not None and m.error() is None:
            sent -= 1
        if time.monotonic() > deadline + float(c.get("seconds", 0)):
            raise SystemExit(f"{c['name']}: {sent} records were not read")
    consumer.close()
    return "ok"


def rounds(c):
    """One round, or as many as fit into the seconds of the case."""
    until = time.monotonic() + float(c.get("seconds", 0))
    yield
    while time.monotonic() < until:
        time.sleep(0.05)
        yield


def main():
    library, *cases = sys.argv[1:]
    for case in cases:
        c = dict(pair.split("=", 1) for pair in case.split("&"))
        print(f"{c['name']}: {globals()[library.replace('-', '_')](c)}", flush=True)


main()
