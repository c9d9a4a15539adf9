package usage

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// queryTimeout and callTimeout are how long the sequencer and a member may take. An operator waits
	// for an estimate, so it gets a quarter of each.
	queryTimeout, callTimeout = 2 * time.Second, 5 * time.Second
)

func (r *Result) add(s *placementpb.SpanHistory) {
	r.Live, r.History, r.Unfreed = r.Live+s.LiveBytes, r.History+s.HistoryBytes, r.Unfreed+s.UnfreedBytes
	r.LastChange = max(r.LastChange, s.LastChange)
	for _, s := range s.Steps {
		r.steps = append(r.steps, step{s.Revision, s.Bytes})
	}
}

// survey measures subjects with all acknowledged writes and compactions. It asks the sequencer once, and
// each member once per round. A range that cannot be asked only leaves its subjects incomplete, and so does
// the sequencer in an estimate.
func (c *Cluster) survey(t *background.Task, method placementpb.MeasureHistoryRequest_Method, subjects []Cutoff) ([]Result, error) {
	results, haste := make([]Result, len(subjects)), time.Duration(1)
	if len(subjects) == 0 {
		return nil, nil
	}
	if method == estimate {
		haste = 4
	}
	var spans [][]rangepb.Span
	for _, s := range subjects {
		spans = append(spans, spansOf(s.Tenant, c.Tenants()))
	}
	parts, answer := c.Plan(t, queryTimeout/haste, spans...)
	if answer == nil && method != estimate {
		return nil, ErrNoAnswer
	}
	floors := c.Floors() // after the answer, which follows the cuts of all acknowledged compactions
	floorOf := func(s Cutoff) int64 { return max(floors.Of(s.Tenant), answer.GetCompacted(), 0) }
	if method != estimate { // a range that has not changed since the floor has nothing to tell
		parts = slices.DeleteFunc(parts, func(p *Part) bool { return p.Resolve <= floorOf(subjects[p.Subject]) })
	}
	// open counts the parts of each subject that no current replica has answered.
	open, stale := make([]int, len(subjects)), false
	for _, p := range parts {
		open[p.Subject]++
	}
	rounds := Rounds[*placementpb.SpanHistory]{Ask: func(t *background.Task, node uint64, parts []*Part) ([]*placementpb.SpanHistory, error) {
		r := &placementpb.MeasureHistoryRequest{ClusterId: c.ClusterID, Method: method}
		for _, p := range parts {
			s := subjects[p.Subject]
			r.Spans = append(r.Spans, &placementpb.HistorySpan{
				Start: p.Span.Start, End: p.Span.End, RangeId: p.Range.RangeId, Epoch: p.Range.Epoch, Resolve: p.Resolve,
				Cutoff: s.Revision, Enough: s.Enough, Floor: floorOf(s),
			})
		}
		resp, err := Ask(t, &c.Survey, node, placementpb.HistoryMeter_MeasureHistory_FullMethodName, c.Meter.MeasureHistory, r, &placementpb.MeasureHistoryResponse{}, callTimeout/haste)
		return resp.GetSpans(), err
	}, Take: func(answer *placementpb.SpanHistory, p *Part) Verdict {
		switch {
		case answer.Deferred:
			return Deferred
		case answer.Refused && stale:
			return Next
		case answer.Refused:
			return Behind
		case !stale:
			open[p.Subject]--
		}
		results[p.Subject].add(answer)
		return Done
	}}
	behind, err := rounds.Run(t, parts)
	if stale = true; err == nil {
		_, err = rounds.RunStale(t, behind)
	}
	for i := range results {
		results[i].Incomplete = answer == nil || open[i] > 0
	}
	return results, err
}

// spansOf returns the keys of a tenant or, for nil, those outside all.
func spansOf(tenant *placementpb.Tenant, all *placementpb.TenantSet) (spans []rangepb.Span) {
	if tenant != nil {
		return []rangepb.Span{{Start: tenant.Prefix, End: tenant.End()}}
	}
	for id, span := range tenancy.RetainedSpans(all) {
		if id == 0 {
			spans = append(spans, span)
		}
	}
	return spans
}
