package router

import (
	"container/list"
	"slices"
)

// roomQueue orders the responses that wait for memory. Accounts share it by the bytes that they are
// given, through self-clocked fair queueing. The responses of one account keep the order in which
// they first waited, so that the oldest is finished before the next one grows.
type roomQueue struct {
	// flows are the accounts that wait.
	flows []*roomFlow
	// now is the virtual time, in bytes.
	now      int64
	arrivals uint64
}

type roomFlow struct {
	account account
	// start is the virtual time at which its next turn begins.
	start int64
	// modest has those of waits that are small enough for the reserve.
	waits, modest list.List
}

// roomWait is a response that waits for its turn.
type roomWait struct {
	share  *Share
	need   int64
	f      func()
	modest bool
	// flow is nil unless it is in the queue.
	flow               *roomFlow
	place, amongModest *list.Element
}

func (f *roomFlow) front() *roomWait { return f.waits.Front().Value.(*roomWait) }
func (f *roomFlow) finish() int64    { return f.start + f.front().need }

func (q *roomQueue) empty() bool { return len(q.flows) == 0 }

// head returns whose turn is next, or nil. It leaves out the principals that may not have what they
// need: they wait for their own responses to be read.
func (q *roomQueue) head(may func(*Share, int64) bool) *roomWait {
	var next *roomFlow
	for _, f := range q.flows {
		if w := f.front(); (next == nil || f.finish() < next.finish()) && (w.share.released || may(w.share, w.need)) {
			next = f
		}
	}
	if next == nil {
		return nil
	}
	return next.front()
}

// firstModest returns one that fits and is the oldest modest one of its account, or nil.
func (q *roomQueue) firstModest(fits func(*Share, int64) bool) *roomWait {
	for _, f := range q.flows {
		if e := f.modest.Front(); e != nil {
			if w := e.Value.(*roomWait); fits(w.share, w.need) {
				return w
			}
		}
	}
	return nil
}

func (q *roomQueue) push(w *roomWait) {
	of := w.share.account()
	at := slices.IndexFunc(q.flows, func(f *roomFlow) bool { return f.account == of })
	if at < 0 {
		at, q.flows = len(q.flows), append(q.flows, &roomFlow{account: of, start: q.now})
	}
	if w.flow = q.flows[at]; w.modest {
		w.amongModest = w.flow.modest.PushBack(w)
	}
	if w.share.arrival == 0 {
		q.arrivals++
		w.share.arrival = q.arrivals
	} else {
		for e := w.flow.waits.Front(); e != nil; e = e.Next() {
			if e.Value.(*roomWait).share.arrival > w.share.arrival {
				w.place = w.flow.waits.InsertBefore(w, e)
				return
			}
		}
	}
	w.place = w.flow.waits.PushBack(w)
}

// remove does nothing if w has left the queue.
func (q *roomQueue) remove(w *roomWait) {
	f := w.flow
	if f == nil {
		return
	}
	if f.waits.Remove(w.place); w.modest {
		f.modest.Remove(w.amongModest)
	}
	if w.flow = nil; f.waits.Len() == 0 {
		q.flows = slices.DeleteFunc(q.flows, func(other *roomFlow) bool { return other == f })
	}
}

// serve removes the head, and charges its account.
func (q *roomQueue) serve(w *roomWait) {
	w.flow.start = w.flow.finish()
	q.now = max(q.now, w.flow.start)
	q.remove(w)
}

// passes reports whether a share may have n more bytes before all who wait, and charges for them if so.
func (q *roomQueue) passes(s *Share, n int64, may func(*Share, int64) bool) bool {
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
