package admission

import (
	"container/heap"

	"github.com/hawser-kv/hawser/internal/minheap"
)

// Flow is a node in a tree of queues, whose children share it by self-clocked fair queueing. The caller
// keeps the waiting items in Value, and a flow in the tree only while it has some. The zero value is an
// empty root. A tree is not safe for concurrent use.
type Flow[K comparable, T any] struct {
	// Key names the flow among its parent's children. It must not be changed.
	Key   K
	Value T

	parent *Flow[K, T]
	index  int // in parent.children
	// start is the parent's virtual time at which the next item begins, and finish that at which it
	// ends. The earliest finish is served first, and then the lowest sequence.
	start, finish int64
	sequence      uint64

	children minheap.Heap[*Flow[K, T]]
	byKey    map[K]*Flow[K, T]
	// now is the children's virtual time, and sequences the last of theirs.
	now       int64
	sequences uint64
}

// Child returns the child with a key, and adds it if there is none. SetNext must follow.
func (f *Flow[K, T]) Child(key K) *Flow[K, T] {
	if child := f.byKey[key]; child != nil {
		return child
	}
	if f.byKey == nil {
		f.byKey = map[K]*Flow[K, T]{}
	}
	f.sequences++
	child := &Flow[K, T]{Key: key, parent: f, start: f.now, sequence: f.sequences}
	f.byKey[key] = child
	heap.Push(&f.children, child)
	return child
}

// SetNext gives the cost of the item that the flow would serve next.
func (f *Flow[K, T]) SetNext(cost int64) {
	f.finish = f.start + cost
	heap.Fix(&f.parent.children, f.index)
}

// Charge counts that item as served. A flow gains no credit for the time in which others have passed it. SetNext or
// Remove must follow.
func (f *Flow[K, T]) Charge() {
	f.parent.sequences++
	f.parent.now = max(f.parent.now, f.finish)
	f.start, f.sequence = f.parent.now, f.parent.sequences
}

// Remove takes the flow out of its parent's children.
func (f *Flow[K, T]) Remove() {
	heap.Remove(&f.parent.children, f.index)
	delete(f.parent.byKey, f.Key)
	if f.parent.Len() == 0 {
		f.parent.byKey = nil // a map does not shrink after a burst
	}
}

// Parent returns nil for the root.
func (f *Flow[K, T]) Parent() *Flow[K, T] { return f.parent }

// Len returns the number of children.
func (f *Flow[K, T]) Len() int { return len(f.children) }

// Children returns the children, in no useful order. The caller must not change or keep the list.
func (f *Flow[K, T]) Children() []*Flow[K, T] { return f.children }

// First returns the child whose turn it is. There must be one.
func (f *Flow[K, T]) First() *Flow[K, T] { return f.children[0] }

// FirstOf returns the first in turn of the children that are eligible, or nil.
func (f *Flow[K, T]) FirstOf(eligible func(K, *T) bool) (first *Flow[K, T]) {
	for _, child := range f.children {
		if (first == nil || child.Before(first)) && eligible(child.Key, &child.Value) {
			first = child
		}
	}
	return first
}

// Before reports whether the flow is served before a sibling.
func (f *Flow[K, T]) Before(other *Flow[K, T]) bool {
	if f.finish != other.finish {
		return f.finish < other.finish
	}
	return f.sequence < other.sequence
}

// Placed is for the heap of its parent's children.
func (f *Flow[K, T]) Placed(index int) { f.index = index }
