package sequencer

import (
	"container/heap"
	"slices"
)

// timers is a heap of leases by when they are to be looked at. Each lease knows its
// index, so that one that ends early leaves nothing behind.
type timers struct{ heap []*Lease }

func (h *timers) first() *Lease {
	if len(h.heap) == 0 {
		return nil
	}
	return h.heap[0]
}

// moved puts a lease where it belongs now, also one that was not there.
func (h *timers) moved(l *Lease) {
	if l.index < 0 {
		heap.Push(h, l)
	} else {
		heap.Fix(h, int(l.index))
	}
}

// remove takes a lease out, if it is there.
func (h *timers) remove(l *Lease) {
	if l.index >= 0 {
		heap.Remove(h, int(l.index))
	}
}

func (h *timers) Len() int { return len(h.heap) }

func (h *timers) Less(i, j int) bool {
	a, b := h.heap[i], h.heap[j]
	return a.timer < b.timer || a.timer == b.timer && a.id < b.id
}

func (h *timers) Swap(i, j int) {
	h.heap[i], h.heap[j] = h.heap[j], h.heap[i]
	h.heap[i].index, h.heap[j].index = int32(i), int32(j)
}

func (h *timers) Push(x any) {
	l := x.(*Lease)
	l.index, h.heap = int32(len(h.heap)), append(h.heap, l)
}

// Pop also gives memory back once most leases have gone.
func (h *timers) Pop() any {
	last := len(h.heap) - 1
	l := h.heap[last]
	l.index, h.heap = -1, slices.Delete(h.heap, last, last+1)
	if n := cap(h.heap); n > 1024 && last < n/4 {
		h.heap = append(make([]*Lease, 0, n/2), h.heap...)
	}
	return l
}
