apiVersion: v2
name: mqcluster
description: A highly available MQTT broker
type: application
version: 0.7.0
# The default image tag. It is the tag that `make image` gives the image.
appVersion: "0.7.0"
kubeVersion: ">=1.27.0-0"
home: https://github.com/mqcluster/mqcluster
keywords: [mqtt, broker, iot]
annotations:
  licenses: Apache-2.0
