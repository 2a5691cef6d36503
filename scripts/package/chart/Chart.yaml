apiVersion: v2
name: phonond
description: Locks, references and merged updates that survive failures, behind the Redis protocol
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.30.0-0"
