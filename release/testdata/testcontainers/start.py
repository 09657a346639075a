"""Starts the image in the first argument, prints its address, and stops it at the end of stdin."""

import sys

from testcontainers.community.kafka import KafkaContainer


def main(image: str) -> None:
    with KafkaContainer(image).with_kraft() as kafka:
        print(f"bootstrap={kafka.get_bootstrap_server()}", flush=True)
        sys.stdin.read()


main(sys.argv[1])
