// Package clients tests programs that keep their data in etcd against the shipped binary, on loopback.
// `make seaweedfs`, `make coredns` and `make limits` run them.
package clients
