package bulk

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/backup/records"
)

const (
	// etcd's default --max-txn-ops of 128 bounds the sum of the operations on each level of nested transactions.
	// So a batch is up to 64 groups of 64 keys.
	groupKeys = 64
	batchKeys = groupKeys * groupKeys
	// batchBytes keeps a request below 256 KiB, from which on a tenant's writes take turns. entryBytes is about
	// what a put adds to its key and value.
	batchBytes, entryBytes = 240 << 10, 16
	// window is the number of batches in flight.
	window = 8
)

// outcome is what has become of a record.
type outcome uint8

const (
	// pending: the cluster lacks it, or has not been asked.
	pending outcome = iota
	// ambiguous: a write of it has had no answer.
	ambiguous
	written
	// unchanged: the cluster had it before the import.
	unchanged
	// different: the cluster has its key with another value, or with a lease.
	different
	outcomes
)

type entry struct {
	records.Record
	outcome outcome
}

// batch is consecutive records of a source, so the spans of two batches never overlap.
type batch struct {
	entries []*entry
	// revision is the highest that has written any of them.
	revision int64
}

// eachBatch visits the records in batches, which own their bytes.
func (s *Source) eachBatch(visit func(*batch) error) error {
	var entries []entry
	var arena []byte
	flush := func() error {
		b := &batch{entries: make([]*entry, len(entries))}
		for i := range entries {
			b.entries[i] = &entries[i]
		}
		entries, arena = make([]entry, 0, len(entries)), nil
		return visit(b)
	}
	err := s.each(func(r records.Record) error {
		size := len(r.Key) + len(r.Value)
		if n := len(entries); n == batchKeys || n > 0 && len(arena)+size+n*entryBytes > batchBytes {
			if err := flush(); err != nil {
				return err
			}
		}
		if arena == nil {
			arena = make([]byte, 0, max(size, batchBytes))
		}
		arena = append(append(arena, r.Key...), r.Value...)
		own := arena[len(arena)-size:]
		r.Key, r.Value = own[:len(r.Key):len(r.Key)], own[len(r.Key):size:size]
		entries = append(entries, entry{Record: r})
		return nil
	})
	if err != nil || len(entries) == 0 {
		return err
	}
	return flush()
}

// inWindow works on several batches at once, until one fails. ended gets every batch that was begun, in key order.
func (s *Source) inWindow(ctx context.Context, work func(context.Context, *batch) error, ended func(*batch)) error {
	workers, ctx := errgroup.WithContext(ctx)
	var inFlight []chan *batch
	err := s.eachBatch(func(b *batch) error {
		if len(inFlight) == window {
			ended(<-inFlight[0])
			inFlight = inFlight[1:]
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		done := make(chan *batch, 1)
		inFlight = append(inFlight, done)
		workers.Go(func() error {
			defer func() { done <- b }()
			return work(ctx, b)
		})
		return nil
	})
	for _, done := range inFlight {
		ended(<-done)
	}
	return cmp.Or(workers.Wait(), err)
}
