apiVersion: v2
name: hawser
description: A key-value store with etcd's API, spread over many Raft groups
type: application
version: 0.9.0
appVersion: 0.9.0
# The preStop sleep action is on by default from 1.30.
kubeVersion: ">=1.30.0-0"
home: https://github.com/hawser-kv/hawser
