// Package minheap orders what waits, for container/heap.
package minheap

// Item is an item of a Heap.
type Item[T any] interface {
	// Before reports whether the item leaves the heap before another.
	Before(other T) bool
	// Placed tells the item its index, which heap.Fix and heap.Remove need, or -1 when it has left.
	Placed(index int)
}

// Heap is a queue for the functions of container/heap. Its first item is at index 0.
type Heap[T Item[T]] []T

// Len implements heap.Interface.
func (h Heap[T]) Len() int { return len(h) }

// Less implements heap.Interface.
func (h Heap[T]) Less(i, j int) bool { return h[i].Before(h[j]) }

// Swap implements heap.Interface.
func (h Heap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].Placed(i)
	h[j].Placed(j)
}

// Push implements heap.Interface. It only appends, so heap.Init must follow a direct call.
func (h *Heap[T]) Push(item any) {
	item.(T).Placed(len(*h))
	*h = append(*h, item.(T))
}

// Pop implements heap.Interface.
func (h *Heap[T]) Pop() any {
	last := len(*h) - 1
	item := (*h)[last]
	clear((*h)[last:])
	*h = (*h)[:last]
	item.Placed(-1)
	return item
}
