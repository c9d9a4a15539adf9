package watch

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/wire"
)

// Response is what is to be sent to one watcher, or a refusal, or the progress of a stream.
type Response struct {
	WatchID  int64
	Revision int64 // header.revision; 0 on a cancel for compaction
	Created  bool
	Canceled bool
	Reason   string
	// CompactRevision is set on a cancel for compaction.
	CompactRevision int64
	Fragment        bool // the watcher asked for fragments
	events          []*event
	// history: the events begin at or before the watcher's creation. aligned: its earlier messages ended where etcd's do.
	history, aligned bool
	// watcher is nil unless the response was queued for one that existed.
	watcher *watcher
	// bytes that it counts for in its stream's queue.
	bytes int
	// stream is nil unless it was queued. recalled: the hub has taken back its events.
	stream   *Stream
	recalled bool
}

// Relayed returns a response with the content of another server's. Its events count as live.
func Relayed(m *pb.WatchResponse, fragment bool) *Response {
	r := &Response{
		WatchID: m.WatchId, Revision: m.Header.GetRevision(), Created: m.Created, Canceled: m.Canceled,
		Reason: m.CancelReason, CompactRevision: m.CompactRevision, Fragment: fragment,
	}
	for _, e := range m.Events {
		r.events = append(r.events, &event{revision: e.Kv.ModRevision, run: &run{encoded: wire.AppendEvent(nil, e.Type, e.Kv, e.PrevKv), n: 1}})
	}
	return r
}

// HasEvents reports whether events remain to be sent.
func (r *Response) HasEvents() bool { return len(r.events) > 0 }

// NumEvents is the number of events in the response.
func (r *Response) NumEvents() int { return count(r.events) }

func count(events []*event) (n int) {
	for _, e := range events {
		n += e.count()
	}
	return n
}

// DropThrough removes the events up to and including a revision.
func (r *Response) DropThrough(revision int64) { r.events = after(r.events, revision) }

// after returns those of some events, which are in order, that are above a revision.
func after(events []*event, revision int64) []*event {
	i, _ := slices.BinarySearchFunc(events, revision, func(e *event, revision int64) int {
		if e.revision <= revision {
			return -1
		}
		return 1
	})
	return events[i:]
}

// wantsPrevious reports whether an event, or some of a run, must be sent with previous versions.
func (r *Response) wantsPrevious(e *event) bool {
	return r.watcher != nil && r.watcher.wantsPrevious(e)
}

// Message is one WatchResponse, before it is cut into fragments.
type Message struct {
	// Frame is all but the events. Its header has only the revision.
	Frame     *pb.WatchResponse
	NumEvents int
	// encoded are the first events. The rest of a large revision is encoded while it is sent.
	encoded [][]byte
	rest    []*event
	of      *Response
	encoder *Encoder
	// bytes is the memory of its events.
	bytes int
}

// joinOverhead is the most that JSON adds to an event, beside the third that base64 adds to everything.
const joinOverhead = 256

// fragmentedBytes of one revision make it a message of its own, if the watcher takes fragments. Its rest is then encoded while those are sent.
const fragmentedBytes = 1 << 20

// Cut removes the next message from a response. It has whole revisions, and several only within the encoder's limit. Its
// header names its last revision, because some clients resume from there. Only a batch of history that etcd cuts too
// names the current one, as etcd's does (etcd/W10). The error may be an *OvertakenError.
func (r *Response) Cut(c *Encoder) (Message, error) {
	m := Message{of: r, encoder: c, Frame: &pb.WatchResponse{
		Header: &pb.ResponseHeader{Revision: r.Revision}, WatchId: r.WatchID,
		Created: r.Created, Canceled: r.Canceled, CancelReason: r.Reason, CompactRevision: r.CompactRevision,
	}}
	limit := c.LiveBytes
	if r.history {
		limit = c.HistoryBytes
	}
	// whole ends the revisions that fit.
	whole, revisions, bytes, batch := 0, 0, 0, false
	for i, e := range r.events {
		previous := r.wantsPrevious(e)
		if bytes >= limit || e.run != nil && previous || r.Fragment && whole == 0 && bytes >= fragmentedBytes {
			break
		}
		encoded, err := c.encode(e, previous)
		if err != nil && whole == 0 {
			return m, err
		}
		if bytes += len(encoded) + joinOverhead*e.count(); err != nil || bytes >= limit && whole > 0 {
			break
		}
		m.encoded = append(m.encoded, encoded)
		if i+1 < len(r.events) && r.events[i+1].revision == e.revision {
			continue
		}
		whole = i + 1
		revisions++
		if batch = r.history && revisions == r.watcher.stream.hub.cfg.Limits.CatchUpRevisions; batch {
			break
		}
	}
	if whole == 0 && r.HasEvents() {
		whole = len(r.events) - len(after(r.events, r.events[0].revision))
	}
	m.encoded = m.encoded[:min(len(m.encoded), whole)]
	m.rest = slices.Clone(r.events[len(m.encoded):whole]) // A message that is not read must hold no other events.
	for _, e := range r.events[:whole] {
		m.bytes += e.size
	}
	m.NumEvents = count(r.events[:whole])
	if whole < len(r.events) {
		last, w := r.events[whole-1].revision, r.watcher
		if r.aligned = r.aligned && batch && bytes < w.stream.hub.cfg.Limits.CatchUpBytes && last < w.created; !r.aligned {
			m.Frame.Header.Revision = last
		}
	}
	r.events = r.events[whole:]
	return m, nil
}

// Events yields the events as they stand in an encoded WatchResponse, in pieces of whole events that nobody may change.
// It can be called again. The error may be an *OvertakenError.
func (m *Message) Events(yield func([]byte, error) bool) {
	for _, encoded := range m.encoded {
		if !yield(encoded, nil) {
			return
		}
	}
	for _, e := range m.rest {
		previous := m.of.wantsPrevious(e)
		if e.run != nil && previous {
			m.encoder.reread(m.of, e, yield)
			return
		}
		if encoded, err := m.encoder.encode(e, previous); !yield(encoded, err) || err != nil {
			return
		}
	}
}
