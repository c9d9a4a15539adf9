package host

import (
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// maxPreviousBytes bounds the previous values in one message, except that one value is never cut.
const maxPreviousBytes = 4 << 20

// packWithPrevious packs the first events with their previous versions, until those fill a message,
// and returns the other events. The pieces hold all events. A version that cannot be read, such as
// a compacted one, is left out: the client asks for it when it needs it, and learns the reason.
func (s *Server) packWithPrevious(pieces []rangepb.Piece, events []mvcc.Event) (b []byte, rest []mvcc.Event) {
	if len(events) == 0 {
		return nil, nil
	}
	view, err := s.cfg.Ranges.View(events[len(events)-1].Revision, pieces)
	if err != nil {
		return packed(events), nil
	}
	defer view.Close() //nolint:errcheck // nothing was written
	n := 0
	for room := maxPreviousBytes; n < len(events) && room > 0; n++ {
		previous := previousOf(view, &events[n])
		room -= len(previous.GetValue())
		b = rangewire.AppendEventWithPrevious(b, &events[n], previous)
	}
	if s.cfg.Ranges.Check(pieces) != nil { // the replica was removed under the view
		return packed(events), nil
	}
	return b, events[n:]
}

// previousOf returns the version before an event, or nil.
func previousOf(view mvcc.View, e *mvcc.Event) *mvccpb.KeyValue {
	if e.Span || !e.Delete && e.Kv.CreateRevision == e.Revision {
		return nil
	}
	before, err := view.At(e.Revision - 1)
	if err != nil {
		return nil
	}
	kv, err := before.Get(e.Kv.Key)
	if err != nil {
		return nil
	}
	return kv
}
