package prefixquota

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/survey"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	queryTimeout = 2 * time.Second
	// callTimeout is how long a member may take. It keeps what it has scanned by then.
	callTimeout = 3 * time.Second
)

// Cluster is how a Gate reaches the replicas. It has Exceeded, or all other fields.
type Cluster struct {
	// Exceeded makes the quotas bound something other than live data. It decides whether each prefix is
	// above its quota with all acknowledged writes; nil is no decision. The gate then admits one share, or
	// one request, between two decisions.
	Exceeded func(t *background.Task, prefixes [][]byte) []*bool

	ClusterID, NodeID uint64
	// Ranges returns the ranges that overlap a span, or none before the first cut.
	Ranges func(rangepb.Span) []*rangepb.RangeDescriptor
	// Query asks the sequencer for the last revision of each range (R5).
	Query func([]*placementpb.RangeEpoch, func(*placementpb.QueryAnswer, error)) (cancel func())
	// Call asks another member's Meter, and calls done exactly once.
	Call func(node uint64, in *placementpb.MeasureSpansRequest, out *placementpb.MeasureSpansResponse, timeout time.Duration, done func(error)) (cancel func())
	// Local asks this node's Meter. It is not called on a standalone proxy.
	Local func(context.Context, *placementpb.MeasureSpansRequest) *placementpb.MeasureSpansResponse
	// Read starts a linearizable read of one key.
	Read func(*mvcc.Request, func(*mvcc.Result, error)) (cancel func())
	// Silent reports whether a member is known not to answer.
	Silent func(node uint64) bool
}

// target is a prefix to measure.
type target struct {
	prefix []byte
	exact  bool
	ranges *rangeHistory
	// estimated is set by the survey if a range was lost.
	estimated bool
}

// survey returns, for each target, at least what it holds with all writes that were acknowledged
// before the call, or nil. It asks the sequencer once, and each member once per round. The part of
// a range without a current replica is estimated.
func (c *Cluster) survey(t *background.Task, targets []target) []*Amount {
	results, parts := make([]*Amount, len(targets)), c.plan(t, targets)
	for _, p := range parts {
		results[p.Subject] = &Amount{}
	}
	add := func(p *survey.Part, used Amount) {
		if sum := results[p.Subject]; sum != nil {
			*sum = sum.plus(used)
		}
	}
	lost, err := c.run(t, targets, parts, func(answer *placementpb.SpanUsage, p *survey.Part) survey.Verdict {
		known, used := targets[p.Subject].ranges, Amount{answer.Bytes, answer.Keys}
		switch {
		case !answer.Refused:
			known.measured(p.Range.RangeId, used)
			add(p, used)
			return survey.Done
		case known.get(p.Range.RangeId).lost: // the last survey has waited in vain
			return survey.Next
		}
		return survey.Behind
	})
	var most map[*survey.Part]Amount
	if err == nil {
		most, err = c.largestStale(t, targets, lost)
	}
	if err != nil {
		return make([]*Amount, len(targets))
	}
	for _, p := range lost {
		of := &targets[p.Subject]
		add(p, of.ranges.estimate(p.Range.RangeId, most[p]))
		if c.reshaped(p) {
			results[p.Subject] = nil
		} else {
			of.estimated = true
		}
	}
	return results
}

// largestStale asks every voter of each part for whatever it has, and returns the largest answers.
func (c *Cluster) largestStale(t *background.Task, targets []target, parts []*survey.Part) (map[*survey.Part]Amount, error) {
	for _, p := range parts {
		p.AcceptStale()
	}
	most := map[*survey.Part]Amount{}
	_, err := c.run(t, targets, parts, func(answer *placementpb.SpanUsage, p *survey.Part) survey.Verdict {
		if !answer.Refused {
			most[p] = larger(most[p], Amount{answer.Bytes, answer.Keys})
		}
		return survey.Next
	})
	return most, err
}

// reshaped reports whether a part's range was split or merged since the plan. Its voters may then refuse
// although they are current, so the part needs a new plan, not an estimate.
func (c *Cluster) reshaped(p *survey.Part) bool {
	return !slices.ContainsFunc(c.Ranges(p.Span), func(d *rangepb.RangeDescriptor) bool {
		return d.RangeId == p.Range.RangeId && d.Epoch == p.Range.Epoch
	})
}

// plan divides the targets among their ranges. It returns nothing if the sequencer does not confirm them.
func (c *Cluster) plan(t *background.Task, targets []target) []*survey.Part {
	plan := survey.Plan{NodeID: c.NodeID, Silent: c.Silent}
	for i, target := range targets {
		span := rangepb.Span{Start: target.prefix, End: adminpb.EntryEnd(target.prefix, false)}
		plan.Add(i, span, c.Ranges(span))
	}
	if len(plan.Parts) == 0 {
		return nil
	}
	answer, err := background.Await(t, queryTimeout, func(done func(*placementpb.QueryAnswer, error)) func() { return c.Query(plan.Epochs, done) })
	if err != nil || !plan.Confirm(answer) {
		return nil
	}
	return plan.Parts
}

// run passes the Meters' answers to take, and returns the parts that have run out of voters. It also asks the members
// that have failed in an earlier run, which may have scanned enough by now.
func (c *Cluster) run(t *background.Task, targets []target, parts []*survey.Part, take func(*placementpb.SpanUsage, *survey.Part) survey.Verdict) ([]*survey.Part, error) {
	rounds := survey.Rounds[[]*placementpb.SpanUsage]{
		Ask: func(t *background.Task, node uint64, parts []*survey.Part) ([]*placementpb.SpanUsage, error) {
			return c.ask(t, node, targets, parts)
		},
		Take: func(answers []*placementpb.SpanUsage, i int, p *survey.Part) survey.Verdict {
			return take(answers[i], p)
		},
	}
	return rounds.Run(t, parts)
}

// ask returns one member's answers to parts.
func (c *Cluster) ask(t *background.Task, node uint64, targets []target, parts []*survey.Part) (_ []*placementpb.SpanUsage, err error) {
	r := &placementpb.MeasureSpansRequest{ClusterId: c.ClusterID}
	for _, p := range parts {
		r.Spans = append(r.Spans, &placementpb.QuotaSpan{
			Start: p.Span.Start, End: p.Span.End, RangeId: p.Range.RangeId, Epoch: p.Range.Epoch, Resolve: p.Resolve, Exact: targets[p.Subject].exact,
		})
	}
	resp := &placementpb.MeasureSpansResponse{}
	if node == c.NodeID {
		resp = c.Local(t.Context(), r)
	} else {
		err = background.AwaitErr(t, background.Forever, func(done func(error)) func() { return c.Call(node, r, resp, callTimeout, done) })
	}
	if err != nil {
		return nil, err
	}
	if len(resp.Spans) != len(r.Spans) {
		return nil, fmt.Errorf("malformed answer from node %x", node)
	}
	return resp.Spans, nil
}
