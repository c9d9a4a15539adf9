// Package wire has the hand-written encodings that the components share: the decoder of puts and transactions and the
// framing of events (kv*.go), readers and writers of fields (fields*.go), what an import adds to requests and versions
// (import*.go), the permutation of a tenant's lease ids (leaseid*.go), and the registries of the Lock and Election
// services (registry.go).
//
// The decoder must never differ from protobuf in what it accepts or produces. The permutation must never change.
package wire
