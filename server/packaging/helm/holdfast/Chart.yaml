apiVersion: v2
name: holdfast
description: A distributed key-value store with the API of etcd. It needs no operator.
type: application
# Both are the version in Cargo.toml.
version: 0.1.1
appVersion: 0.1.1
# Older versions cannot delay the stop of a container that has no shell.
kubeVersion: '>=1.30.0-0'
keywords: [etcd, key-value, raft]
