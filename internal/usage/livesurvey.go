package usage

import (
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// liveTimeout is how long a member may take to measure live data. It keeps what it has scanned by then.
const liveTimeout = 3 * time.Second

// Target is a prefix whose live data is measured. Without Exact, the result may be too high.
type Target struct {
	Prefix []byte
	Exact  bool
	// Ranges must be the same for each measurement of the prefix.
	Ranges *RangeRecords
}

// Use is what a prefix holds. Estimated says that a range had no current replica.
type Use struct {
	Amount
	Estimated bool
}

// Live returns, for each target, at least what it holds with all writes that were acknowledged
// before the call, or nil. It asks the sequencer once, and each member once per round.
func (c *Cluster) Live(t *background.Task, targets []Target) []*Use {
	results, spans := make([]*Use, len(targets)), make([][]rangepb.Span, len(targets))
	for i, target := range targets {
		spans[i] = []rangepb.Span{rangepb.PrefixSpan(target.Prefix)}
	}
	if len(targets) == 0 {
		return results
	}
	parts, answer := c.Plan(t, queryTimeout, spans...)
	if answer == nil {
		return results
	}
	ask := func(t *background.Task, node uint64, parts []*Part) ([]*placementpb.SpanUsage, error) {
		r := &placementpb.MeasureSpansRequest{ClusterId: c.ClusterID}
		for _, p := range parts {
			r.Spans = append(r.Spans, &placementpb.QuotaSpan{
				Start: p.Span.Start, End: p.Span.End, RangeId: p.Range.RangeId, Epoch: p.Range.Epoch, Resolve: p.Resolve, Exact: targets[p.Subject].Exact,
			})
		}
		resp, err := Ask(t, &c.Survey, node, placementpb.Meter_MeasureSpans_FullMethodName, c.Meter.MeasureSpans, r, &placementpb.MeasureSpansResponse{}, liveTimeout)
		return resp.GetSpans(), err
	}
	used := map[*Part]Amount{}
	current := Rounds[*placementpb.SpanUsage]{Ask: ask, Take: func(answer *placementpb.SpanUsage, p *Part) Verdict {
		switch known := targets[p.Subject].Ranges; {
		case !answer.Refused:
			used[p] = Amount{answer.Bytes, answer.Keys}
			known.set(p.Range.RangeId, rangeRecord{last: used[p]})
			return Done
		case known.get(p.Range.RangeId).lost: // the last survey has waited in vain
			return Next
		}
		return Behind
	}}
	lost, err := current.Run(t, parts)
	if err == nil {
		// Every voter of a lost range is asked for whatever it has, also one that has failed: it may have scanned enough by now.
		stale := Rounds[*placementpb.SpanUsage]{Ask: ask, Take: func(answer *placementpb.SpanUsage, p *Part) Verdict {
			if !answer.Refused {
				used[p] = used[p].Max(Amount{answer.Bytes, answer.Keys})
			}
			return Next
		}}
		_, err = stale.RunStale(t, lost)
	}
	if err != nil {
		return results
	}
	for i := range results {
		results[i] = &Use{}
	}
	for _, p := range lost {
		used[p], results[p.Subject].Estimated = targets[p.Subject].Ranges.estimate(p.Range.RangeId, used[p]), true
	}
	for _, p := range parts {
		results[p.Subject].Amount = results[p.Subject].Plus(used[p])
	}
	for _, p := range lost {
		if c.Reshaped(p) {
			results[p.Subject] = nil
		}
	}
	return results
}
