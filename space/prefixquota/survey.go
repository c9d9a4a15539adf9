package prefixquota

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	queryTimeout = 2 * time.Second
	// callTimeout is how long a member may take. It keeps what it has scanned by then.
	callTimeout = 3 * time.Second
	// patience is how often a replica that is behind is asked, over about 100 ms, before the next.
	patience = 8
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

// part is a target's span in one range.
type part struct {
	target int
	span   *placementpb.QuotaSpan
	// voters are the nodes left to ask, and refusals counts those of the first.
	voters   []uint64
	refusals int
	// lost: the last survey had to estimate the range, so no voter is waited for.
	lost bool
	// again are all voters. If none is current, each is asked for whatever it has: stale is then
	// set, and most is the largest answer.
	again []uint64
	stale bool
	most  Amount
}

// survey returns, for each target, at least what it holds with all writes that were acknowledged
// before the call, or nil. It asks the sequencer once, and each member once per round. The part of
// a range without a current replica is estimated.
func (c *Cluster) survey(t *background.Task, targets []target) []*Amount {
	results := make([]*Amount, len(targets))
	todo := c.plan(t, targets)
	for _, p := range todo {
		results[p.target] = &Amount{}
		p.lost, p.again = targets[p.target].ranges.get(p.span.RangeId).lost, p.voters
	}
	for round := 0; len(todo) > 0; round++ {
		var again []*part
		c.ask(t, todo, func(p *part, answer *placementpb.SpanUsage) {
			of := &targets[p.target]
			used, done := p.take(answer, of.ranges)
			switch sum := results[p.target]; {
			case t.Stopped(), done && p.stale && c.reshaped(p.span):
				results[p.target] = nil
			case !done:
				again = append(again, p)
			case sum != nil:
				*sum, of.estimated = sum.plus(used), of.estimated || p.stale
			}
		})
		if todo = again; len(todo) > 0 {
			t.Sleep(time.Millisecond << min(round, 5))
		}
	}
	return results
}

// reshaped reports whether a span's range was split or merged since the plan. Its voters may then refuse
// although they are current, so the span needs a new plan, not an estimate.
func (c *Cluster) reshaped(s *placementpb.QuotaSpan) bool {
	return !slices.ContainsFunc(c.Ranges(rangepb.Span{Start: s.Start, End: s.End}), func(d *rangepb.RangeDescriptor) bool {
		return d.RangeId == s.RangeId && d.Epoch == s.Epoch
	})
}

// take takes the answer of the first voter, which is nil if that has failed.
func (p *part) take(answer *placementpb.SpanUsage, h *rangeHistory) (used Amount, done bool) {
	id := p.span.RangeId
	if answer != nil && !answer.Refused {
		if used = (Amount{answer.Bytes, answer.Keys}); !p.stale {
			h.measured(id, used)
			return used, true
		}
		p.most = larger(p.most, used)
	}
	if p.refusals++; answer == nil || p.refusals == patience || p.lost {
		p.voters, p.refusals = p.voters[1:], 0
	}
	switch {
	case len(p.voters) > 0:
	case p.stale:
		return h.estimate(id, p.most), true
	default:
		p.voters, p.lost, p.stale = p.again, true, true
		p.span = proto.CloneOf(p.span) // the request may still be in use
		p.span.Resolve = 0
	}
	return Amount{}, false
}

// plan divides the targets among their ranges. It returns nothing if the sequencer does not answer.
func (c *Cluster) plan(t *background.Task, targets []target) (parts []*part) {
	var epochs []*placementpb.RangeEpoch
	position := map[uint64]int{}
	for i, target := range targets {
		whole := rangepb.Span{Start: target.prefix, End: adminpb.EntryEnd(target.prefix, false)}
		for _, d := range c.Ranges(whole) {
			at, seen := position[d.RangeId]
			if !seen {
				position[d.RangeId] = len(epochs)
				epochs = append(epochs, &placementpb.RangeEpoch{RangeId: d.RangeId, Epoch: d.Epoch})
			} else if epochs[at].Epoch != d.Epoch {
				return nil // the directory has just changed
			}
			span := d.Span().Clip(whole)
			parts = append(parts, &part{target: i, voters: c.voters(d), span: &placementpb.QuotaSpan{
				Start: span.Start, End: span.End, RangeId: d.RangeId, Epoch: d.Epoch, Exact: target.exact,
			}})
		}
	}
	if len(parts) == 0 {
		return nil
	}
	answer, err := background.Await(t, queryTimeout, func(done func(*placementpb.QueryAnswer, error)) func() { return c.Query(epochs, done) })
	if err != nil || answer.Refused || len(answer.Marks) != len(epochs) {
		return nil
	}
	for _, p := range parts {
		p.span.Resolve = min(answer.Marks[position[p.span.RangeId]], answer.Revision)
	}
	return parts
}

// voters orders the voters of a range: this node first, and silent ones last. The order is stable,
// so that the same Meter is asked again.
func (c *Cluster) voters(d *rangepb.RangeDescriptor) []uint64 {
	var own, others, silent []uint64
	for _, r := range d.Voters() {
		switch {
		case r.NodeId == c.NodeID:
			own = append(own, r.NodeId)
		case c.Silent(r.NodeId):
			silent = append(silent, r.NodeId)
		default:
			others = append(others, r.NodeId)
		}
	}
	return slices.Concat(own, others, silent)
}

// call is the parts that one member is asked for in a round.
type call struct {
	parts    []*part
	request  placementpb.MeasureSpansRequest
	response *placementpb.MeasureSpansResponse
	// answered is set after response is complete.
	answered atomic.Bool
}

// ask sends each part to its first voter, and visits the answers. That of a failed member is nil.
func (c *Cluster) ask(t *background.Task, parts []*part, visit func(*part, *placementpb.SpanUsage)) {
	calls := map[uint64]*call{}
	for _, p := range parts {
		k := calls[p.voters[0]]
		if k == nil {
			k = &call{request: placementpb.MeasureSpansRequest{ClusterId: c.ClusterID}, response: &placementpb.MeasureSpansResponse{}}
			calls[p.voters[0]] = k
		}
		k.parts, k.request.Spans = append(k.parts, p), append(k.request.Spans, p.span)
	}
	nodes := slices.Sorted(maps.Keys(calls))
	// An error means that the task has stopped, which leaves calls unanswered.
	_ = background.AwaitErr(t, background.Forever, func(done func(error)) func() {
		var cancels []func()
		var finished atomic.Int64
		finish := func(k *call, err error) {
			if k.answered.Store(err == nil); finished.Add(1) == int64(len(nodes)) {
				done(nil)
			}
		}
		for _, node := range nodes {
			if k := calls[node]; node != c.NodeID {
				cancels = append(cancels, c.Call(node, &k.request, k.response, callTimeout, func(err error) { finish(k, err) }))
			}
		}
		if k := calls[c.NodeID]; k != nil {
			k.response = c.Local(t.Context(), &k.request)
			finish(k, nil)
		}
		return func() {
			for _, cancel := range cancels {
				cancel()
			}
		}
	})
	for _, node := range nodes {
		k := calls[node]
		complete := k.answered.Load() && len(k.response.Spans) == len(k.parts)
		for i, p := range k.parts {
			var answer *placementpb.SpanUsage
			if complete {
				answer = k.response.Spans[i]
			}
			visit(p, answer)
		}
	}
}
