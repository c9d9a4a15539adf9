package watch

import (
	"cmp"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/wire"
)

// Encoder makes the bytes of events for one stream. It works outside the hub's lock, because it may read.
type Encoder struct {
	Space    Space
	Versions Versions
	// LiveBytes and HistoryBytes bound what one message joins of several revisions.
	LiveBytes, HistoryBytes int
}

// Space is how a client sees stored versions. Streams with equal spaces share their encodings.
type Space interface {
	// ID is 0 if the client sees them as they are.
	ID() uint64
	Row(stored *mvccpb.KeyValue) (*mvccpb.KeyValue, error)
}

// Versions reads the previous versions that did not come with their events. Both methods may return mvcc.ErrCompacted.
type Versions interface {
	// Previous returns the version of a key at a revision, or nil.
	Previous(key []byte, revision int64) (*mvccpb.KeyValue, error)
	// Reread visits the events of a span from a place to the end of its revision, with their previous versions,
	// while visit returns true. visit may block. deletes says whether deletions are needed.
	Reread(span rangepb.Span, from mvcc.Place, deletes bool, visit func(*mvcc.Event) bool) error
}

// encode returns an event as it stands in a WatchResponse. The first stream to ask makes it for all.
func (c *Encoder) encode(e *event, previous bool) ([]byte, error) {
	if e.run != nil && c.Space.ID() == 0 {
		return e.run.encoded, nil
	}
	l := look{c.Space, previous}
	encoded := e.formFor(l)
	if encoded == nil {
		e.encoding.Lock()
		defer e.encoding.Unlock()
		encoded = e.formFor(l)
	}
	if encoded != nil {
		if invariants.Enabled {
			c.verifyForm(e, previous, encoded)
		}
		return encoded, nil
	}
	encoded, err := c.marshal(e, previous)
	if err == nil {
		e.keep(form{l, encoded})
	}
	return encoded, err
}

// marshal is encode without the cache.
func (c *Encoder) marshal(e *event, previous bool) (encoded []byte, err error) {
	if e.run != nil {
		var r pb.WatchResponse
		if err := proto.Unmarshal(e.run.encoded, &r); err != nil {
			return nil, err
		}
		for _, m := range r.Events {
			if encoded, err = c.appendEvent(encoded, m.Type, m.Kv, nil); err != nil {
				return nil, err
			}
		}
		return encoded, nil
	}
	var before *mvccpb.KeyValue
	if previous {
		if before = e.previous; before == nil {
			if before, err = c.Versions.Previous(e.kv.Key, e.revision-1); err != nil {
				return nil, overtaken(err, e.revision)
			}
		}
		if invariants.Enabled {
			e.verifyPrevious(before)
		}
	}
	return c.appendEvent(nil, eventType(e.delete), e.kv, before)
}

// appendEvent translates and encodes an event. previous may be nil.
func (c *Encoder) appendEvent(b []byte, kind mvccpb.Event_EventType, kv, previous *mvccpb.KeyValue) ([]byte, error) {
	kv, err := c.Space.Row(kv)
	if err == nil && previous != nil {
		previous, err = c.Space.Row(previous)
	}
	if err != nil {
		return nil, err
	}
	return wire.AppendEvent(b, kind, kv, previous), nil
}

// reread yields the events of a response's watcher from a run to the end of its revision, with their previous versions.
// Those may take any amount of memory, so they are read in pages while they are sent.
func (c *Encoder) reread(r *Response, first *event, yield func([]byte, error) bool) {
	w, more := r.watcher, true
	var piece []byte
	var failed error
	err := c.Versions.Reread(w.span(), mvcc.Place{Revision: first.revision, Sub: first.sub}, !w.noDelete, func(m *mvcc.Event) bool {
		if !w.wantsKind(m.Delete) {
			return true
		}
		var encoded []byte
		encoded, failed = c.marshal(newEvent(m), m.Replaces())
		if len(piece) > 0 && len(piece)+len(encoded) > runBytes {
			more, piece = yield(piece, nil), nil
		}
		piece = append(piece, encoded...)
		return more && failed == nil
	})
	if more {
		yield(piece, cmp.Or(failed, overtaken(err, first.revision)))
	}
}

// overtaken returns an error of reading what precedes the events of a revision, as an *OvertakenError if that is compacted.
func overtaken(err error, revision int64) error {
	if errors.Is(err, mvcc.ErrCompacted) {
		return &OvertakenError{Revision: revision}
	}
	return err
}
