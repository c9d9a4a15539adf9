package usage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// MeasureUsage waits for resolvePatience for replicas that are behind, and looks at them after each resolvePause.
const resolvePatience, resolvePause = 300 * time.Millisecond, 5 * time.Millisecond

// MeasureUsage counts the keys and bytes of entries in some pieces, or refuses the pieces that are not ready.
func (m *Meter) MeasureUsage(ctx context.Context, r *adminpb.MeasureRequest) (resp *adminpb.MeasureResponse, err error) {
	var spans []rangepb.Span
	for _, p := range r.Pieces {
		span, n := spanOf(p), len(spans)
		switch {
		case n > 0 && spans[n-1].Meets(span):
			spans[n-1].End = span.End
		case n > 0 && (spans[n-1].End == nil || bytes.Compare(spans[n-1].End, span.Start) > 0):
			return nil, errors.New("the pieces are not in key order")
		default:
			spans = append(spans, span)
		}
	}
	waiting, cancel := background.WithTimeout(ctx, resolvePatience)
	defer cancel()
	for {
		replacements := m.Replacements()
		if behind := slices.DeleteFunc(slices.Clone(r.Pieces), func(p *adminpb.MeasurePiece) bool { return m.ready(p) }); len(behind) > 0 {
			if background.Sleep(waiting, resolvePause) {
				continue
			}
			return refusal(behind), nil
		}
		err := m.readAt(ctx, cmp.Or(r.Revision, math.MaxInt64), func(view mvcc.View) (err error) {
			resp, err = m.Buckets.Measure(ctx, view, spans, r.Entries)
			return err
		})
		// A snapshot that began meanwhile may have changed what was counted.
		switch replaced := m.Replacements() != replacements; {
		case errors.Is(err, mvcc.ErrCompacted), replaced && waiting.Err() != nil:
			return refusal(r.Pieces), nil
		case !replaced:
			return resp, err
		}
	}
}

func refusal(pieces []*adminpb.MeasurePiece) *adminpb.MeasureResponse {
	resp := &adminpb.MeasureResponse{}
	for _, p := range pieces {
		resp.Refused = append(resp.Refused, p.RangeId)
	}
	return resp
}
