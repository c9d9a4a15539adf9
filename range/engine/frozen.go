package engine

import (
	"bytes"
	"cmp"
	"context"
	"io"

	"github.com/cockroachdb/pebble/v2"
)

// Freeze returns a view of the engine that no later write changes. A pebble.Snapshot is not enough
// for a long read of everything: an excise removes rows from it. The view keeps its memtables and
// tables until it is closed, and is for one goroutine.
func Freeze(db *pebble.DB) (pebble.Reader, error) {
	root, err := db.NewIter(nil)
	if err != nil {
		return nil, err
	}
	return frozen{root}, nil
}

// frozen reads through clones of one iterator.
type frozen struct{ root *pebble.Iterator }

func (f frozen) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	return f.NewIterWithContext(context.Background(), o)
}

func (f frozen) NewIterWithContext(ctx context.Context, o *pebble.IterOptions) (*pebble.Iterator, error) {
	return f.root.CloneWithContext(ctx, pebble.CloneOptions{IterOptions: o})
}

// Get seeks by prefix, as the engine does, so that it reads no table that has only other keys.
func (f frozen) Get(key []byte) ([]byte, io.Closer, error) {
	it, err := f.NewIter(nil)
	if err != nil {
		return nil, nil, err
	}
	if !it.SeekPrefixGE(key) || !bytes.Equal(it.Key(), key) {
		return nil, nil, cmp.Or(it.Close(), pebble.ErrNotFound)
	}
	value, err := it.ValueAndErr()
	if err != nil {
		_ = it.Close() // It repeats err.
		return nil, nil, err
	}
	return value, it, nil
}

func (f frozen) Close() error { return f.root.Close() }
