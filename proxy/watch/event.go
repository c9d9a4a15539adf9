package watch

import (
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// event is one change of one key, shared by all watchers that get it, or a run of such changes.
type event struct {
	kv *mvccpb.KeyValue
	// previous is the version before, if it came with the event.
	previous *mvccpb.KeyValue
	revision int64
	sub      uint32
	delete   bool
	// replaces: the key existed before (etcd/W11).
	replaces bool
	// remote: it came by another node's feed, so reading its previous version would take a round trip.
	remote bool
	// span: the event stands for the deletion of [kv.Key, spanEnd), of which history
	// has the events (mvcc.Event.Span).
	span    bool
	spanEnd []byte
	// run is set instead of kv. revision, sub and delete are then those of its first event.
	run *run
	// size is about what the event costs in memory, in bytes, without its encodings.
	size int
	// counted is the number of the hub's emission in which a stream's queue counted it last.
	counted uint64

	// encoding is held while a form is made, which may take a read. So the hub never takes it.
	encoding sync.Mutex
	mu       struct {
		sync.Mutex
		forms []form
		// ledger counts the forms while the event is in the buffer.
		ledger *ledger
	}
}

// run is events of one revision and kind, encoded without their previous versions. As messages, each would take some
// hundred bytes beside its key, and a deletion may have millions.
type run struct {
	encoded []byte
	n       int
}

const (
	// eventOverhead is the memory of an event beside its key and value, and versionOverhead that of a previous version.
	eventOverhead, versionOverhead = 320, 128
	// eventReference is what an event costs in each list that has it.
	eventReference = 8
)

func newEvent(e *mvcc.Event) *event {
	return &event{
		kv: e.Kv, previous: e.PrevKv, revision: e.Revision, sub: e.Sub,
		delete: e.Delete, replaces: e.Replaces(), span: e.Span, spanEnd: e.SpanEnd,
		size: sizeOf(e),
	}
}

func sizeOf(e *mvcc.Event) int {
	size := len(e.Kv.Key) + len(e.Kv.Value) + eventOverhead
	if e.PrevKv != nil { // it shares the key
		size += len(e.PrevKv.Value) + versionOverhead
	}
	return size
}

// count returns how many of etcd's events it stands for.
func (e *event) count() int {
	if e.run != nil {
		return e.run.n
	}
	return 1
}

func eventType(isDelete bool) mvccpb.Event_EventType {
	if isDelete {
		return mvccpb.Event_DELETE
	}
	return mvccpb.Event_PUT
}

// form is an event as it is sent to all watchers that see it alike.
type form struct {
	look    look
	encoded []byte
}

// look is all that an encoding depends on, beside the event.
type look struct {
	space    Space
	previous bool
}

// ledger is the bytes of the forms of buffered events. Senders add to it, and the hub makes room at its next step.
type ledger struct {
	bytes atomic.Int64
	limit int64
}

// formFor returns the encoding that is kept for a look, or nil.
func (e *event) formFor(l look) []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i := range e.mu.forms {
		if e.mu.forms[i].look == l {
			return e.mu.forms[i].encoded
		}
	}
	return nil
}

// keep remembers a form. Outside the buffer, only streams count the event, and by its size. So a form that a
// previous version has made much larger is not kept there.
func (e *event) keep(f form) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch l := e.mu.ledger; {
	case l == nil && len(f.encoded) > 2*e.size, l != nil && l.bytes.Load() > l.limit:
		return
	case l != nil:
		l.bytes.Add(int64(len(f.encoded)))
	}
	e.mu.forms = append(e.mu.forms, f)
}

// unbuffer drops the forms of an event that leaves the buffer.
func (e *event) unbuffer() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, f := range e.mu.forms {
		e.mu.ledger.bytes.Add(-int64(len(f.encoded)))
	}
	e.mu.forms = nil
	e.mu.ledger = nil
}
