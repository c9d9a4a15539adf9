package tenancy

import (
	"bytes"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// txnBytes bounds a transaction with more than one key.
const txnBytes = 256 << 10

// BulkLoader gathers changes into transactions, and commits them in order. It is not safe for concurrent use.
type BulkLoader struct {
	// MaxKeys bounds a transaction.
	MaxKeys int
	// Commit writes one transaction. It must not keep the slice.
	Commit func([]importmark.Change) error
	// Existing, unless nil, lists the keys that the load replaces. Keys must then be added in ascending order,
	// and those that are left out are deleted. Those that it has in the same state are not written.
	Existing *Listing

	batch []importmark.Change
	bytes int
}

// Add copies a change into the next transaction.
func (l *BulkLoader) Add(c importmark.Change) error {
	have, err := l.Existing.Seek(c.Key, l.delete)
	switch {
	case err != nil:
		return err
	case l.Existing == nil:
	case have == nil && c.Version == 0, SameKeyValue(have, c):
		return nil
	case sameNumbers(have, c): // An import's put would take that for a repeat.
		if err := l.delete(have); err != nil {
			return err
		}
		if err := l.flush(); err != nil {
			return err
		}
	}
	return l.add(c)
}

// Finish commits the rest.
func (l *BulkLoader) Finish() error {
	if _, err := l.Existing.Seek(nil, l.delete); err != nil {
		return err
	}
	return l.flush()
}

// SameKeyValue reports whether a key, which may be nil, is in the state of a change. One without a mod revision has any.
func SameKeyValue(have *mvccpb.KeyValue, c importmark.Change) bool {
	return sameNumbers(have, c) && have.Lease == c.Lease && bytes.Equal(have.Value, c.Value)
}

func sameNumbers(have *mvccpb.KeyValue, c importmark.Change) bool {
	return have != nil && have.CreateRevision == c.CreateRevision && have.Version == c.Version &&
		(have.ModRevision == 0 || have.ModRevision == c.ModRevision)
}

func (l *BulkLoader) delete(have *mvccpb.KeyValue) error {
	return l.add(importmark.Change{Key: have.Key})
}

func (l *BulkLoader) add(c importmark.Change) error {
	size := 2*len(c.Key) + len(c.Value)
	if len(l.batch) == l.MaxKeys || l.bytes+size > txnBytes {
		if err := l.flush(); err != nil {
			return err
		}
	}
	c.Key, c.Value = bytes.Clone(c.Key), bytes.Clone(c.Value)
	l.batch = append(l.batch, c)
	l.bytes += size
	return nil
}

func (l *BulkLoader) flush() error {
	batch := l.batch
	l.batch, l.bytes = batch[:0], 0
	if len(batch) == 0 {
		return nil
	}
	return l.Commit(batch)
}

// InHalves calls commit, and after an error that tooLarge recognizes does the same for each half of the batch.
func InHalves(batch []importmark.Change, commit func([]importmark.Change) error, tooLarge func(error) bool) error {
	err := commit(batch)
	if err == nil || len(batch) == 1 || !tooLarge(err) {
		return err
	}
	if err := InHalves(batch[:len(batch)/2], commit, tooLarge); err != nil {
		return err
	}
	return InHalves(batch[len(batch)/2:], commit, tooLarge)
}
