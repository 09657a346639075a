apiVersion: v2
name: ottla
description: A cluster of Ottla, a Kafka-compatible event streaming platform
type: application
version: 1.2.0
