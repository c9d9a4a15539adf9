package rangewire

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// PendingOf returns the message for deletions that are not written out. It shares their keys.
func PendingOf(spans []mvcc.PendingSpan) *rangepb.Pending {
	m := &rangepb.Pending{}
	for _, p := range spans {
		m.Spans = append(m.Spans, &rangepb.PendingSpan{Span: &rangepb.KeySpan{Start: p.Start, End: p.End}, Revision: p.Revision})
	}
	return m
}

// PendingSpansOf is the reverse of PendingOf; m may be nil. Errors are those of SpanOf.
func PendingSpansOf(m *rangepb.Pending) ([]mvcc.PendingSpan, error) {
	spans := make([]mvcc.PendingSpan, len(m.GetSpans()))
	for i, p := range m.GetSpans() {
		span, err := SpanOf(p.GetSpan())
		if err != nil {
			return nil, err
		}
		spans[i] = mvcc.PendingSpan{Start: span.Start, End: span.End, Revision: p.GetRevision()}
	}
	return spans, nil
}
