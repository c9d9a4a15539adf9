package fairshare

import "container/heap"

// Flow is a node in a tree of queues, whose children share it by self-clocked fair queueing. The caller
// keeps the waiting items in Value, and a flow in the tree only while it has some. The zero value is an
// empty root. A tree is not safe for concurrent use.
type Flow[T any] struct {
	Value T

	parent *Flow[T]
	index  int // in parent.children
	// start is the parent's virtual time at which the next item begins, and finish that at which it
	// ends. The earliest finish is served first, and then the lowest sequence.
	start, finish int64
	sequence      uint64

	children flows[T]
	// now is the children's virtual time, and sequences the last of theirs.
	now       int64
	sequences uint64
}

// Add returns a new child. SetNext must follow.
func (f *Flow[T]) Add() *Flow[T] {
	f.sequences++
	child := &Flow[T]{parent: f, start: f.now, sequence: f.sequences}
	heap.Push(&f.children, child)
	return child
}

// SetNext gives the cost of the item that the flow would serve next.
func (f *Flow[T]) SetNext(cost int64) {
	f.finish = f.start + cost
	heap.Fix(&f.parent.children, f.index)
}

// Charge counts that item as served. A flow gains no credit for the time in which others have passed it. SetNext or
// Remove must follow.
func (f *Flow[T]) Charge() {
	f.parent.sequences++
	f.parent.now = max(f.parent.now, f.finish)
	f.start, f.sequence = f.parent.now, f.parent.sequences
}

// Remove takes the flow out of its parent's children.
func (f *Flow[T]) Remove() { heap.Remove(&f.parent.children, f.index) }

// Parent returns nil for the root.
func (f *Flow[T]) Parent() *Flow[T] { return f.parent }

// Len returns the number of children.
func (f *Flow[T]) Len() int { return len(f.children) }

// First returns the child whose turn it is. There must be one.
func (f *Flow[T]) First() *Flow[T] { return f.children[0] }

// FirstOf returns the first in turn of the children that are eligible, or nil.
func (f *Flow[T]) FirstOf(eligible func(*T) bool) (first *Flow[T]) {
	for _, child := range f.children {
		if (first == nil || child.before(first)) && eligible(&child.Value) {
			first = child
		}
	}
	return first
}

func (f *Flow[T]) before(other *Flow[T]) bool {
	if f.finish != other.finish {
		return f.finish < other.finish
	}
	return f.sequence < other.sequence
}

// flows is a heap.
type flows[T any] []*Flow[T]

func (h flows[T]) Len() int           { return len(h) }
func (h flows[T]) Less(i, j int) bool { return h[i].before(h[j]) }

func (h flows[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *flows[T]) Push(x any) {
	f := x.(*Flow[T])
	f.index, *h = len(*h), append(*h, f)
}

func (h *flows[T]) Pop() any {
	last := len(*h) - 1
	f := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return f
}
