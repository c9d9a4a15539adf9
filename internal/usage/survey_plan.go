package usage

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The code in survey_*.go asks one voter of each range about spans of keys: for prefix quotas, the history of tenants and
// usage. It decides who is asked and when. The caller has the messages, and decides what a missing answer means.

// Part is a subject's span in one range.
type Part struct {
	// Subject is the caller's index of what is measured.
	Subject int
	Span    rangepb.Span
	Range   *rangepb.RangeDescriptor
	// Resolve is the revision that a replica must have resolved. With 0, it answers with whatever it has.
	Resolve int64

	// voters are the nodes left to ask, and refusals counts those of the first.
	voters   []uint64
	refusals int
	// planned are all voters, in their order.
	planned []uint64
}

// Plan divides the spans of each subject among their ranges, in their order. If the sequencer confirms the ranges in time, it
// returns that answer too, and the parts ask for all writes that were acknowledged before the query (R5). Otherwise they ask
// for whatever a replica has.
func (c *Survey) Plan(t *background.Task, timeout time.Duration, subjects ...[]rangepb.Span) (parts []*Part, _ *placementpb.QueryAnswer) {
	var epochs []*placementpb.RangeEpoch
	position := map[uint64]int{} // of each range in epochs
	torn := false                // The directory was unknown, or has changed between two spans.
	for subject, spans := range subjects {
		for _, span := range spans {
			ranges := c.Ranges(span)
			torn = torn || len(ranges) == 0
			for _, d := range ranges {
				if at, seen := position[d.RangeId]; !seen {
					position[d.RangeId] = len(epochs)
					epochs = append(epochs, &placementpb.RangeEpoch{RangeId: d.RangeId, Epoch: d.Epoch})
				} else if epochs[at].Epoch != d.Epoch {
					torn = true
				}
				voters := c.voters(d)
				parts = append(parts, &Part{Subject: subject, Span: d.Span().Clip(span), Range: d, voters: slices.Clone(voters), planned: voters})
			}
		}
	}
	if torn {
		return parts, nil
	}
	answer, err := background.Await(t, timeout, func(done func(*placementpb.QueryAnswer, error)) func() { return c.Query(epochs, done) })
	if err != nil || answer.Refused || len(answer.Marks) != len(epochs) {
		return parts, nil
	}
	for _, p := range parts {
		p.Resolve = min(answer.Marks[position[p.Range.RangeId]], answer.Revision)
	}
	return parts, answer
}

// voters orders the voters of a range: this node first, and silent ones last. The order is stable, so that the member
// that has a measurement in memory is asked again.
func (c *Survey) voters(d *rangepb.RangeDescriptor) []uint64 {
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

// Concentrate makes each remote part begin with the voter that has most parts so far, so that few members are asked.
func (c *Survey) Concentrate(parts []*Part) {
	shares := map[uint64]int{}
	for _, part := range parts {
		voters := part.voters
		if len(voters) == 0 || voters[0] == c.NodeID {
			continue
		}
		for i, node := range voters {
			if shares[node] > shares[voters[0]] && !c.Silent(node) {
				voters[0], voters[i] = node, voters[0]
			}
		}
		shares[voters[0]]++
	}
}
