// Package wire has the hand-written encodings that the components share: the KV service's codec without reflection
// (kv*.go) and its readers and writers of fields (fields*.go), what an import adds to requests and versions
// (import*.go), the permutation of a tenant's lease ids (leaseid*.go), and the registries of the Lock and Election
// services (registry.go).
//
// The codec must never differ from protobuf in what it accepts or produces. The permutation must never change.
package wire
