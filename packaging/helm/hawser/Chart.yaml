apiVersion: v2
name: hawser
description: A key-value store with etcd's API, spread over many Raft groups
type: application
version: 0.10.0-dev
appVersion: 0.10.0-dev
# The preStop sleep action is on by default from 1.30.
kubeVersion: ">=1.30.0-0"
home: https://github.com/hawser-kv/hawser
