apiVersion: v2
name: milena
description: A streaming platform that implements the Apache Kafka protocol
type: application
version: 0.13.0
appVersion: 0.13.0
kubeVersion: ">=1.28.0-0" # for the pod-index label
