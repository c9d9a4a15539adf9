package past

import (
	"bytes"
	"errors"
	"iter"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// cursor reads a scan one item at a time, so that several can be merged. The zero value has no items.
type cursor[T any] struct {
	// head is nil at the end, and after an error.
	head *T
	err  error
	next func() (*T, bool)
	stop func()
}

// keyCursor reads keys in ascending order.
type keyCursor = cursor[mvccpb.KeyValue]

var errStopped = errors.New("the cursor is closed")

func newCursor[T any](each func(visit func(*T) error) error) *cursor[T] {
	c := new(cursor[T])
	c.next, c.stop = iter.Pull(func(yield func(*T) bool) {
		c.err = each(func(item *T) error {
			if !yield(item) {
				return errStopped
			}
			return nil
		})
	})
	c.advance()
	return c
}

func (c *cursor[T]) advance() { c.head, _ = c.next() }

func (c *cursor[T]) close() {
	if c.stop != nil {
		c.stop()
	}
}

// keyed is a pointer to an item with a key.
type keyed[T any] interface {
	*T
	GetKey() []byte
}

// seek passes the items below a key, and returns the one with that key if the scan has it.
func seek[T any, P keyed[T]](c *cursor[T], key []byte) *T {
	for c.head != nil && bytes.Compare(P(c.head).GetKey(), key) < 0 {
		c.advance()
	}
	if c.head != nil && bytes.Equal(P(c.head).GetKey(), key) {
		return c.head
	}
	return nil
}

// keyFrom passes the items below a key, and returns the key of the next one or nil.
func keyFrom[T any, P keyed[T]](c *cursor[T], key []byte) []byte {
	if seek[T, P](c, key); c.head == nil {
		return nil
	}
	return P(c.head).GetKey()
}
