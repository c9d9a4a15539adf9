package usage

import (
	"cmp"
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

// result is the sum of one subject's parts.
type result struct {
	Size
	lastChange int64
	steps      []step
}

func (r *result) add(s *placementpb.SpanHistory) {
	r.Live, r.History, r.Unfreed = r.Live+s.LiveBytes, r.History+s.HistoryBytes, r.Unfreed+s.UnfreedBytes
	r.lastChange = max(r.lastChange, s.LastChange)
	for _, s := range s.Steps {
		r.steps = append(r.steps, step{s.Revision, s.Bytes})
	}
}

// survey measures subjects with all acknowledged writes and compactions. It asks the sequencer once, and
// each member once per round. A range that cannot be asked only leaves its subjects incomplete.
func (c *Cluster) survey(t *background.Task, method placementpb.MeasureHistoryRequest_Method, subjects []Cutoff) ([]result, error) {
	results, haste := make([]result, len(subjects)), time.Duration(1)
	if len(subjects) == 0 {
		return nil, nil
	}
	if method == estimate {
		haste = 4
	}
	parts, floors, planErr := c.plan(t, subjects, queryTimeout/haste)
	for i := range results {
		results[i].Incomplete = planErr != nil
	}
	if planErr != nil && method != estimate {
		return results, planErr
	}
	if method != estimate { // a range that has not changed since the floor has nothing to tell
		parts = slices.DeleteFunc(parts, func(p *Part) bool { return p.Resolve <= floors[p.Subject] })
	}
	// open counts the parts of each subject that no current replica has answered.
	open, stale := make([]int, len(subjects)), false
	for _, p := range parts {
		open[p.Subject]++
	}
	rounds := EachPart(func(t *background.Task, node uint64, parts []*Part) ([]*placementpb.SpanHistory, error) {
		r := &placementpb.MeasureHistoryRequest{ClusterId: c.ClusterID, Method: method}
		for _, p := range parts {
			r.Spans = append(r.Spans, question(p, subjects[p.Subject], floors[p.Subject]))
		}
		resp, err := Ask(t, &c.Survey, node, placementpb.HistoryMeter_MeasureHistory_FullMethodName, c.Meter.MeasureHistory, r, &placementpb.MeasureHistoryResponse{}, callTimeout/haste)
		return resp.GetSpans(), err
	}, func(answer *placementpb.SpanHistory, p *Part) Verdict {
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
	})
	behind, err := rounds.Run(t, parts)
	if stale = true; err == nil {
		_, err = rounds.RunStale(t, behind)
	}
	for i := range results {
		results[i].Incomplete = results[i].Incomplete || open[i] > 0
	}
	return results, cmp.Or(err, planErr)
}

func question(p *Part, cutoff Cutoff, floor int64) *placementpb.HistorySpan {
	return &placementpb.HistorySpan{
		Start: p.Span.Start, End: p.Span.End, RangeId: p.Range.RangeId, Epoch: p.Range.Epoch, Resolve: p.Resolve,
		Cutoff: cutoff.Revision, Enough: cutoff.Enough, Floor: floor,
	}
}

// plan divides the subjects among their ranges, and returns the floor of each. With an error, the parts ask for whatever
// a replica has.
func (c *Cluster) plan(t *background.Task, subjects []Cutoff, timeout time.Duration) (_ []*Part, subjectFloors []int64, err error) {
	var spans [][]rangepb.Span
	for _, s := range subjects {
		spans = append(spans, spansOf(s.Tenant, c.Tenants()))
	}
	parts, answer := c.Plan(t, timeout, spans...)
	if answer == nil {
		err = ErrNoAnswer
	}
	floors := c.Floors() // after the answer, which follows the cuts of all acknowledged compactions
	for _, s := range subjects {
		subjectFloors = append(subjectFloors, max(floors.Of(s.Tenant), answer.GetCompacted(), 0))
	}
	return parts, subjectFloors, err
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
