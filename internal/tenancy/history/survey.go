package history

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// queryTimeout and callTimeout are how long the sequencer and a member may take. An operator waits
	// for an estimate, so it gets a quarter of each.
	queryTimeout, callTimeout = 2 * time.Second, 5 * time.Second
	// patience is how often a replica that is behind is asked, over about 100 ms, before the next.
	patience = 8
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

// part is a subject's span in one range.
type part struct {
	subject int
	span    *placementpb.HistorySpan
	// voters are the nodes left to ask, and refusals counts those of the first.
	voters   []uint64
	refusals int
	// behind are the voters that have refused. After the last voter, they are asked for whatever they have.
	behind []uint64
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
	todo, err := c.plan(t, subjects, queryTimeout/haste)
	for i := range results {
		results[i].Incomplete = err != nil
	}
	if err != nil && method != estimate {
		return results, err
	}
	if method != estimate { // a range that has not changed since the floor has nothing to tell
		todo = slices.DeleteFunc(todo, func(p *part) bool { return p.span.Resolve <= p.span.Floor })
	}
	failed := map[uint64]bool{}
	for round := 0; len(todo) > 0; round++ {
		calls, began := map[uint64][]*part{}, t.Now()
		for _, p := range todo {
			node, current := p.next(failed)
			if results[p.subject].Incomplete = results[p.subject].Incomplete || !current; node != 0 {
				calls[node] = append(calls[node], p)
			}
		}
		nodes := slices.Sorted(maps.Keys(calls))
		answers := make([][]*placementpb.SpanHistory, len(nodes))
		if !t.Parallel(len(nodes), func(t *background.Task, i int) {
			answers[i] = c.ask(t, nodes[i], method, calls[nodes[i]], callTimeout/haste)
		}) {
			for _, p := range todo {
				results[p.subject].Incomplete = true
			}
			return results, t.Context().Err()
		}
		todo = nil
		pause := time.Millisecond << min(round, 5)
		for i, node := range nodes {
			failed[node] = answers[i] == nil
			for j, p := range calls[node] {
				switch {
				case failed[node]:
				case answers[i][j].Deferred:
					pause = max(pause, t.Now().Sub(began)) // so that the member spends half of a core at most
				case answers[i][j].Refused:
					p.refused()
				default:
					results[p.subject].add(answers[i][j])
					continue
				}
				todo = append(todo, p)
			}
		}
		if len(todo) > 0 {
			t.Sleep(pause)
		}
	}
	return results, err
}

// next returns the node to ask, or 0. current is false once the part makes do with a replica that is behind.
func (p *part) next(failed map[uint64]bool) (node uint64, current bool) {
	isFailed := func(node uint64) bool { return failed[node] }
	if p.voters = slices.DeleteFunc(p.voters, isFailed); len(p.voters) > 0 {
		return p.voters[0], true
	}
	if p.behind = slices.DeleteFunc(p.behind, isFailed); len(p.behind) == 0 {
		return 0, false
	}
	p.span = proto.CloneOf(p.span) // an earlier request may still be in use
	p.span.Resolve = 0
	return p.behind[0], false
}

// refused takes a refusal of the node that next has returned.
func (p *part) refused() {
	if len(p.voters) == 0 {
		p.behind = p.behind[1:]
	} else if p.refusals++; p.refusals >= patience {
		p.behind, p.voters, p.refusals = append(p.behind, p.voters[0]), p.voters[1:], 0
	}
}

// plan divides the subjects among their ranges. With an error, the parts ask for whatever a replica has.
func (c *Cluster) plan(t *background.Task, subjects []Cutoff, timeout time.Duration) (parts []*part, _ error) {
	var epochs []*placementpb.RangeEpoch
	position, changed := map[uint64]int{}, false
	for i, s := range subjects {
		for _, whole := range spansOf(s.Tenant, c.Tenants()) {
			ranges := c.Ranges(whole)
			changed = changed || len(ranges) == 0
			for _, d := range ranges {
				if _, seen := position[d.RangeId]; !seen {
					position[d.RangeId] = len(epochs)
					epochs = append(epochs, &placementpb.RangeEpoch{RangeId: d.RangeId, Epoch: d.Epoch})
				}
				changed = changed || epochs[position[d.RangeId]].Epoch != d.Epoch
				span := d.Span().Clip(whole)
				parts = append(parts, &part{subject: i, voters: c.voters(d), span: &placementpb.HistorySpan{
					Start: span.Start, End: span.End, RangeId: d.RangeId, Epoch: d.Epoch, Cutoff: s.Revision, Enough: s.Enough,
				}})
			}
		}
	}
	answer, err := background.Await(t, timeout, func(done func(*placementpb.QueryAnswer, error)) func() { return c.Query(epochs, done) })
	if changed || err != nil || answer.Refused || len(answer.Marks) != len(epochs) {
		answer, err = nil, ErrNoAnswer
	}
	floors := c.Floors() // after the answer, which follows the cuts of all acknowledged compactions
	for _, p := range parts {
		p.span.Floor = max(floors.Of(subjects[p.subject].Tenant), answer.GetCompacted(), 0)
		if err == nil {
			p.span.Resolve = min(answer.Marks[position[p.span.RangeId]], answer.Revision)
		}
	}
	return parts, err
}

// spansOf returns the keys of a tenant or, for nil, those outside all.
func spansOf(tenant *placementpb.Tenant, all *placementpb.TenantSet) (spans []rangepb.Span) {
	if tenant != nil {
		return []rangepb.Span{{Start: tenant.Prefix, End: tenant.End()}}
	}
	var start []byte
	for _, t := range all.All() {
		if bytes.Compare(start, t.Prefix) < 0 {
			spans = append(spans, rangepb.Span{Start: start, End: t.Prefix})
		}
		if start = t.End(); start == nil {
			return spans
		}
	}
	return append(spans, rangepb.Span{Start: start})
}

// voters returns those of a range that may answer, this node first. The order is stable, so that the
// same Meter is asked again.
func (c *Cluster) voters(d *rangepb.RangeDescriptor) (nodes []uint64) {
	for _, r := range d.Voters() {
		if r.NodeId == c.NodeID {
			nodes = slices.Insert(nodes, 0, r.NodeId)
		} else if !c.Silent(r.NodeId) {
			nodes = append(nodes, r.NodeId)
		}
	}
	return nodes
}

// ask returns one member's answers to parts, or nil.
func (c *Cluster) ask(t *background.Task, node uint64, method placementpb.MeasureHistoryRequest_Method, parts []*part, timeout time.Duration) []*placementpb.SpanHistory {
	r, resp := &placementpb.MeasureHistoryRequest{ClusterId: c.ClusterID, Method: method}, &placementpb.MeasureHistoryResponse{}
	for _, p := range parts {
		r.Spans = append(r.Spans, p.span)
	}
	var err error
	if node == c.NodeID {
		resp = c.Local(t.Context(), r)
	} else {
		err = background.AwaitErr(t, background.Forever, func(done func(error)) func() { return c.Call(node, r, resp, timeout, done) })
	}
	if err != nil || len(resp.Spans) != len(parts) {
		return nil
	}
	return resp.Spans
}
