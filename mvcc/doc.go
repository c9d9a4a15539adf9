// Package mvcc keeps the data of one etcd keyspace, or of the part of it that a
// node has, at every revision that is not forgotten, in a Pebble engine.
//
// It evaluates etcd's requests against a view into effects (Evaluate), applies
// effects at a granted revision (Store.Apply), and reads: states at a revision
// (View), events between revisions (Store.PickEventsOf), exact counts, hashes. What
// it answers is what etcd 3.7 answers for the same history.
//
// gc_*.go has the GC threshold of each key, mismatch_kinds.go the reports of derived state that differs
// from the versions, and outline_rows.go the keys and headers of rows that are being ingested.
//
// It knows no ranges, no Raft, no network and no clock, and never decides when a threshold
// rises. The same calls in the same order give the same result on every replica.
// DESIGN.md has the ideas.
package mvcc
