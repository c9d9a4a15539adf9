package watch

import (
	"bytes"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Texts of the reasons with which a watcher is refused, as clients match them.
const (
	reasonEmptyRange  = "mvcc: watcher range is empty"
	reasonDuplicateID = "mvcc: duplicate watch ID provided on the WatchStream"
	reasonLimited     = "etcdserver: too many requests"
	reasonNegative    = "etcdserver: mvcc: required revision has been compacted"
)

// autoWatchID asks the server to choose the id.
const autoWatchID = 0

// InvalidWatchID is the watch id of responses that are not for one watcher:
// refusals and the progress of the whole stream.
const InvalidWatchID = -1

// Stream is one client's Watch call: its watchers and the queue of what is to
// be sent. All methods are called under the hub's lock.
type Stream struct {
	hub       *Hub
	number    int64 // in streamSet.open
	principal *principal
	watchers  map[int64]*watcher
	// compacted are the ids of watchers that were cancelled because of a
	// compaction: taken until the client cancels them, as in etcd.
	compacted map[int64]bool
	nextID    int64
	// out waits to be taken by the sender; wake tells it.
	out  []*Response
	wake func()
	// bytes of out, and of what was taken and is not sent yet.
	bytes int
	// taken is what the sender has, and takenBytes its size. The sender may set those that it has begun to nil.
	taken      []*Response
	takenBytes int
	sender     sender
	// ready are the watchers with events in the tail. waiting are those that read history once the stream has
	// room, and starved those that wait for its rationing to end. All three may have watchers that have ended.
	ready, waiting, starved []*watcher
	// read numbers the last read of history in which a watcher of the stream has ridden.
	read int64
	// scanned: such a read has ended since the stream was last drained.
	scanned bool
	// scansSent counts the times that it was drained after one, since its queue was last recalled.
	scansSent int
	// wanted are the revisions that progress requests wait for, ascending.
	wanted []int64
	// listed: the stream is in progressWaiters.
	listed bool
	// newest is the revision of the newest event or answer to a progress request that the stream was sent.
	newest int64
	// notified is the revision of the newest periodic notification. Unlike newest, it does not delay
	// the progress requests that already wait.
	notified int64
	// slowest is a watcher that the first progress request waits for, if one is known.
	slowest *watcher
	closed  bool
	err     error
	// requiresLeader: see Hub.EndStalled.
	requiresLeader bool
	// tenant: its principal is one.
	tenant bool
}

// newStream opens a stream. wake is called, under the hub's lock, when
// there is something to take; it must not block.
func (h *Hub) newStream(wake func()) *Stream {
	s := &Stream{hub: h, watchers: make(map[int64]*watcher), compacted: make(map[int64]bool), wake: wake}
	h.streams.add(s)
	s.belongTo("")
	return s
}

// Close ends the stream and all its watchers.
func (s *Stream) Close() {
	if s.closed {
		return
	}
	s.closed = true
	s.hub.streams.remove(s)
	for _, id := range slices.Sorted(maps.Keys(s.watchers)) {
		s.drop(s.watchers[id])
	}
	s.out, s.ready, s.waiting, s.starved = nil, nil, nil, nil
	s.taken = nil
	s.hub.retention.forget(s)
	s.hub.budget.release(s)
	s.hub.retention.trim()
}

// drop ends a watcher.
func (s *Stream) drop(w *watcher) {
	if w.state != stateSuspended {
		s.hub.groups.leave(w)
	}
	w.become(stateEnded)
	w.release()
	delete(s.watchers, w.id)
}

// cancelCompacted ends a watcher whose next events a compaction has removed, and tells its client.
func (s *Stream) cancelCompacted(w *watcher, compacted int64) {
	s.push(&Response{WatchID: w.id, Canceled: true, CompactRevision: compacted})
	s.compacted[w.id] = true
	s.drop(w)
}

// fail ends the stream with an error for its client.
func (s *Stream) fail(err error) {
	if s.err == nil {
		s.err = err
	}
	s.wake()
}

// Err is the fault that ended the stream, if one did.
func (s *Stream) Err() error { return s.err }

// CreateRequest is what a client asked for.
type CreateRequest struct {
	// Start and End as in etcd's message: End empty is one key, "\x00" is
	// everything from Start on; an empty Start is "\x00".
	Start, End                 []byte
	StartRevision              int64
	WatchID                    int64
	PrevKV, Fragment, Progress bool
	NoPut, NoDelete            bool
	// Current is a linearizable current revision, Compacted the compacted one
	// seen with it.
	Current, Compacted int64
	// Principal is the client, for whose share the stream counts from now on.
	Principal string
	// Tenant says that the principal is one, so that its streams can be rationed.
	Tenant bool
	// Denied is why the client may not watch this, "" if it may.
	Denied string
}

// Admit may reject a valid watcher. Otherwise release is called when it ends. Neither may block.
type Admit func() (release func(), ok bool)

// AdmitAll sets no limit.
func AdmitAll() (release func(), ok bool) { return func() {}, true }

// CreateIf makes a watcher, or queues the refusal (etcd/W2 to etcd/W9). The request may have
// been on its way when the call ended: a closed stream gets no watcher. One that starts in a history which
// a compaction, a restore or a recovery has removed is cancelled at once.
func (s *Stream) CreateIf(r CreateRequest, admit Admit) {
	if s.closed {
		return
	}
	s.tenant = r.Tenant
	s.belongTo(r.Principal)
	if r.StartRevision < 0 {
		s.refuse(r.Current, reasonNegative)
		return
	}
	if r.Denied != "" { // etcd/W6
		s.refuse(r.Current, r.Denied)
		return
	}
	start := r.Start
	if len(start) == 0 {
		start = []byte{0}
	}
	end := rangepb.SpanOf(start, r.End).End
	if end != nil && bytes.Compare(start, end) >= 0 {
		s.refuse(r.Current, reasonEmptyRange)
		return
	}
	if s.hub.streams.isDamaged(start, end) {
		s.refuse(r.Current, reasonDamaged)
		return
	}
	id := r.WatchID
	switch {
	case id == autoWatchID:
		for s.used(s.nextID) {
			s.nextID++
		}
		id = s.nextID
		s.nextID++
	case s.used(id):
		s.refuse(r.Current, reasonDuplicateID)
		return
	}
	r.Compacted = max(r.Compacted, s.hub.streams.recoveries.Floor(rangepb.Span{Start: start, End: end}))
	w := &watcher{
		id: id, stream: s, start: start, end: end,
		options: options{prevKV: r.PrevKV, fragment: r.Fragment, progress: r.Progress, noPut: r.NoPut, noDelete: r.NoDelete},
		asked:   r.StartRevision, first: r.StartRevision, compacted: r.Compacted, created: r.Current,
		part: 1,
	}
	if w.first == 0 {
		w.first = r.Current + 1
	}
	lost := w.first < r.Compacted || bump.IsOfLostHistory(w.first, r.Current, r.Compacted)
	if !lost {
		release, ok := admit()
		if !ok {
			s.refuse(r.Current, reasonLimited)
			return
		}
		w.release = release
	}
	s.push(&Response{WatchID: id, Revision: r.Current, Created: true})
	if lost {
		s.compacted[id] = true
		s.push(&Response{WatchID: id, Canceled: true, CompactRevision: r.Compacted})
		return
	}
	s.watchers[id] = w
	w.pos = w.first - 1
	s.hub.groups.join(w)
	w.settle()
}

func (s *Stream) used(id int64) bool { return s.watchers[id] != nil || s.compacted[id] }

func (s *Stream) refuse(current int64, reason string) {
	s.push(&Response{WatchID: InvalidWatchID, Revision: current, Created: true, Canceled: true, Reason: reason})
}

// Cancel ends a watcher at its client's wish; an unknown id is ignored (etcd/W8).
// current is the current revision for the header.
func (s *Stream) Cancel(id, current int64) {
	switch w := s.watchers[id]; {
	case w != nil:
		s.drop(w)
	case s.compacted[id]:
		delete(s.compacted, id)
	default:
		return
	}
	s.push(&Response{WatchID: id, Revision: current, Canceled: true})
}

// ProgressTick sends a progress notification to each idle watcher that
// asked for them and was sent nothing since the tick before (etcd/W15). It promises no
// less than what the watcher was told before. While the client reads too slowly
// there is none.
func (s *Stream) ProgressTick() {
	for _, id := range slices.Sorted(maps.Keys(s.watchers)) {
		w := s.watchers[id]
		if !w.progress || w.state == stateSuspended {
			continue
		}
		complete := s.hub.view.completeFor(w.group)
		if !w.sent && w.state == stateIdle && complete >= max(w.asked, w.first-1) && !s.full() {
			s.push(&Response{WatchID: id, Revision: complete})
			s.notified = max(s.notified, complete)
		}
		w.sent = false
	}
}
