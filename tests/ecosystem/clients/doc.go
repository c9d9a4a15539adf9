// Package clients tests programs that keep their data in etcd against the shipped binary, on loopback.
// `make seaweedfs coredns python-clients reverse-proxies limits test-long` runs them.
package clients
