package usage

import (
	"slices"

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

// Plan divides spans among their ranges.
type Plan struct {
	// Parts are in the order of their subjects and spans.
	Parts []*Part

	cluster *Survey
	// epochs is the query for the sequencer.
	epochs []*placementpb.RangeEpoch
	// position is each range's in epochs.
	position map[uint64]int
	// torn says that the directory was unknown, or has changed between two spans.
	torn bool
}

// add adds a subject's span, with the ranges that overlap it.
func (p *Plan) add(subject int, span rangepb.Span, ranges []*rangepb.RangeDescriptor) {
	p.torn = p.torn || len(ranges) == 0
	for _, d := range ranges {
		if at, seen := p.position[d.RangeId]; !seen {
			p.position[d.RangeId] = len(p.epochs)
			p.epochs = append(p.epochs, &placementpb.RangeEpoch{RangeId: d.RangeId, Epoch: d.Epoch})
		} else if p.epochs[at].Epoch != d.Epoch {
			p.torn = true
		}
		voters := p.voters(d)
		p.Parts = append(p.Parts, &Part{Subject: subject, Span: d.Span().Clip(span), Range: d, voters: slices.Clone(voters), planned: voters})
	}
}

// voters orders the voters of a range: this node first, and silent ones last. The order is stable, so that the member
// that has a measurement in memory is asked again.
func (p *Plan) voters(d *rangepb.RangeDescriptor) []uint64 {
	var own, others, silent []uint64
	for _, r := range d.Voters() {
		switch {
		case r.NodeId == p.cluster.NodeID:
			own = append(own, r.NodeId)
		case p.cluster.Silent(r.NodeId):
			silent = append(silent, r.NodeId)
		default:
			others = append(others, r.NodeId)
		}
	}
	return slices.Concat(own, others, silent)
}

// Concentrate makes each remote part begin with the voter that has most parts so far, so that few members are asked.
func (p *Plan) Concentrate() {
	shares := map[uint64]int{}
	for _, part := range p.Parts {
		voters := part.voters
		if len(voters) == 0 || voters[0] == p.cluster.NodeID {
			continue
		}
		for i, node := range voters {
			if shares[node] > shares[voters[0]] && !p.cluster.Silent(node) {
				voters[0], voters[i] = node, voters[0]
			}
		}
		shares[voters[0]]++
	}
}

// confirm takes the sequencer's answer to epochs, and reports whether the plan is current. If so, its parts ask for
// all writes that were acknowledged before the query (R5).
func (p *Plan) confirm(answer *placementpb.QueryAnswer) bool {
	if p.torn || answer.Refused || len(answer.Marks) != len(p.epochs) {
		return false
	}
	for _, part := range p.Parts {
		part.Resolve = min(answer.Marks[p.position[part.Range.RangeId]], answer.Revision)
	}
	return true
}
