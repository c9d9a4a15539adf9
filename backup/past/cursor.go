package past

import (
	"bytes"
	"cmp"
	"iter"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// cursors are those of one merge. They fail and close together.
type cursors struct {
	// err is the first failure. A cursor that has failed looks like one at its end.
	err   error
	stops []func()
}

func (all *cursors) close() {
	for _, stop := range all.stops {
		stop()
	}
}

// cursor reads a scan one item at a time, so that several can be merged. nil has no items.
type cursor[T any] struct {
	// head is nil at the end.
	head *T
	next func() (*T, bool)
}

// keyCursor reads keys in ascending order.
type keyCursor = cursor[mvccpb.KeyValue]

// newCursor starts a scan, unless another has failed.
func newCursor[T any](all *cursors, each func(visit func(*T) error) error) *cursor[T] {
	if all.err != nil {
		return nil
	}
	next, stop := iter.Pull(func(yield func(*T) bool) {
		err := each(func(item *T) error {
			if !yield(item) {
				return errEnough
			}
			return nil
		})
		all.err = cmp.Or(all.err, err)
	})
	all.stops = append(all.stops, stop)
	head, _ := next()
	return &cursor[T]{head, next}
}

func (c *cursor[T]) advance() { c.head, _ = c.next() }

// keyed is a pointer to an item with a key.
type keyed[T any] interface {
	*T
	GetKey() []byte
}

// keyFrom passes the items below a key, and returns the key of the next one or nil.
func keyFrom[T any, P keyed[T]](c *cursor[T], key []byte) []byte {
	for ; c != nil && c.head != nil; c.advance() {
		if next := P(c.head).GetKey(); bytes.Compare(next, key) >= 0 {
			return next
		}
	}
	return nil
}

// seek passes the items below a key, and returns the one with that key if the scan has it.
func seek[T any, P keyed[T]](c *cursor[T], key []byte) *T {
	if next := keyFrom[T, P](c, key); next == nil || !bytes.Equal(next, key) {
		return nil
	}
	return c.head
}
