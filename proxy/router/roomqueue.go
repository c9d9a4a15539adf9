package router

import (
	"cmp"
	"container/list"
	"slices"

	"github.com/hawser-kv/hawser/proxy/admission"
)

// roomQueue orders the responses that wait for memory or for the disk. Accounts share the memory by the bytes that they are
// given, through self-clocked fair queueing. The responses of one account keep the order in which
// they first waited, so that the oldest is finished before the next one grows.
type roomQueue struct {
	// root has a flow for each account that waits for memory, and for each principal that waits for the disk.
	root     admission.Flow[account, roomFlow]
	arrivals uint64
}

type roomFlow struct {
	// modest has those of waits that are small enough for the reserve.
	waits, modest list.List
}

// roomWait is a response that waits for its turn.
type roomWait struct {
	share           *reservation
	need            int64
	turn            func()
	modest, forDisk bool
	// flow is nil unless it is in the queue.
	flow               *admission.Flow[account, roomFlow]
	place, amongModest *list.Element
}

func (f *roomFlow) front() *roomWait       { return f.waits.Front().Value.(*roomWait) }
func (f *roomFlow) firstModest() *roomWait { return f.modest.Front().Value.(*roomWait) }

func (q *roomQueue) empty() bool { return q.root.Len() == 0 }

// head returns whose turn is next, or nil. It leaves out the principals that may not have what they
// need: they wait for their own responses to be read.
func (q *roomQueue) head(may func(*reservation, int64) bool) *roomWait {
	next := q.root.FirstOf(func(_ account, f *roomFlow) bool {
		w := f.front()
		return !w.forDisk && (w.share.released || may(w.share, w.need))
	})
	if next == nil {
		return nil
	}
	return next.Value.front()
}

// firstModest returns one that fits and is the oldest modest one of its account, or nil.
func (q *roomQueue) firstModest(fits func(*reservation, int64) bool) *roomWait {
	next := q.root.FirstOf(func(_ account, f *roomFlow) bool {
		return f.modest.Len() > 0 && fits(f.firstModest().share, f.firstModest().need)
	})
	if next == nil {
		return nil
	}
	return next.Value.firstModest()
}

func (q *roomQueue) push(w *roomWait) {
	key := w.share.account()
	if w.forDisk {
		key = account{principal: key.principal, forDisk: true}
	}
	w.flow = q.root.Child(key)
	f := &w.flow.Value
	if w.place = f.waits.PushBack(w); w.modest {
		w.amongModest = f.modest.PushBack(w)
	}
	if w.share.arrival == 0 {
		q.arrivals++
		w.share.arrival = q.arrivals
	} else {
		later := f.waits.Front()
		for later.Value.(*roomWait).share.arrival < w.share.arrival {
			later = later.Next()
		}
		f.waits.MoveBefore(w.place, later)
	}
	w.flow.SetNext(f.front().need)
}

// remove reports false if w has left the queue before.
func (q *roomQueue) remove(w *roomWait) bool {
	if w.flow == nil {
		return false
	}
	f := &w.flow.Value
	if f.waits.Remove(w.place); w.modest {
		f.modest.Remove(w.amongModest)
	}
	if f.waits.Len() > 0 {
		w.flow.SetNext(f.front().need)
	} else {
		w.flow.Remove()
	}
	w.flow = nil
	return true
}

// takeFirstForDisk removes the first of each principal that waits for the disk. The pool decides who has room there.
func (q *roomQueue) takeFirstForDisk() (first []*roomWait) {
	for _, f := range q.root.Children() {
		if f.Key.forDisk {
			first = append(first, f.Value.front())
		}
	}
	slices.SortFunc(first, func(a, b *roomWait) int { return cmp.Compare(a.share.arrival, b.share.arrival) })
	for _, w := range first {
		q.remove(w)
	}
	return first
}

// serve removes the head, and charges its account.
func (q *roomQueue) serve(w *roomWait) {
	w.flow.Charge()
	q.remove(w)
}

// passes reports whether a share may have n more bytes before all who wait, and charges for them if so.
func (q *roomQueue) passes(s *reservation, n int64, may func(*reservation, int64) bool) bool {
	if q.empty() {
		return true
	}
	w := &roomWait{share: s, need: n}
	if q.push(w); q.head(may) != w {
		q.remove(w)
		return false
	}
	q.serve(w)
	return true
}
