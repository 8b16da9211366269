apiVersion: v2
name: kvorum
description: A Kvorum cluster for replicated keys, locks, elections and workflows
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: '>=1.27.0-0'
