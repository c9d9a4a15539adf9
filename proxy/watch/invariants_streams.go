package watch

import (
	"bytes"
	"slices"
	"sort"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

const (
	// verifiedStreams is the largest number of streams whose bytes are added up in each step.
	verifiedStreams = 256
	// verifiedEarlier is how many events of a response are searched for a later version than a previous one.
	verifiedEarlier = 64
)

// verifyQueued checks that a response continues the events that its watcher has been given.
func (s *Stream) verifyQueued(r *Response) {
	w := s.watchers[r.WatchID]
	if w == nil || r.NumEvents() == 0 {
		return
	}
	first := r.packed.revision
	if len(r.events) > 0 {
		first = r.events[0].revision
	}
	if first <= w.queued {
		invariants.Failf("queues: watcher %d gets revision %d after %d", w.id, first, w.queued)
	}
	w.queued = r.lastRevision()
}

// verifyResumesAt checks that a watcher whose queue has refused events will read them from history.
func (w *watcher) verifyResumesAt(refused int64) {
	if w.synced || w.pos < w.queued || w.pos >= refused {
		invariants.Failf("queues: watcher %d got revision %d and not %d, and resumes after %d (synced: %t)", w.id, w.queued, refused, w.pos, w.synced)
	}
}

// verifyQueuedBytes compares the running sums, which decide when a queue is full, with the streams.
func (h *Hub) verifyQueuedBytes() {
	if len(h.streams) > verifiedStreams {
		return
	}
	var ofStreams, ofPrincipals, excesses int
	for _, s := range h.streams { // in any order: summed
		ofStreams += s.bytes
	}
	for _, p := range h.principals { // in any order: summed
		ofPrincipals += p.queued
		excesses += h.excess(p)
	}
	if h.queued != ofStreams || h.queued != ofPrincipals || h.excesses != excesses {
		invariants.Failf("queues: %d bytes are counted, %d in excess; the streams have %d, and the principals %d, %d in excess",
			h.queued, h.excesses, ofStreams, ofPrincipals, excesses)
	}
}

// verifyPrevious checks that a previous version, which may be nil, is an earlier one of the event's key, and
// that the response has no change between the two. mvcc has checked the version where it was read.
func (r *Response) verifyPrevious(e *event, previous *mvccpb.KeyValue) {
	if previous == nil {
		return
	}
	at := sort.Search(len(r.events), func(i int) bool { return r.events[i].revision >= e.revision })
	superseded := slices.ContainsFunc(r.events[max(at-verifiedEarlier, 0):at], func(earlier *event) bool {
		return earlier.revision > previous.ModRevision && bytes.Equal(earlier.kv.Key, e.kv.Key)
	})
	if superseded || previous.ModRevision >= e.revision || !bytes.Equal(previous.Key, e.kv.Key) {
		invariants.Failf("previous: the event of %q at %d gets the version of %q at %d (changed in between: %t)",
			e.kv.Key, e.revision, previous.Key, previous.ModRevision, superseded)
	}
}
