package control

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file tries a request on paper: a drain, or a change of rules or labels.

// proposal is the cluster before and after a request. Both have the same ranges.
type proposal struct {
	before, after *planner.Cluster
	// concerns selects the ranges whose survival the preview shows.
	concerns func(*rangepb.RangeDescriptor) bool
}

// propose returns a proposal that changes nothing yet, and concerns all ranges.
func (s *snapshot) propose() proposal {
	before := s.cluster(false)
	after := *before
	after.Members = slices.Clone(before.Members)
	return proposal{before, &after, func(*rangepb.RangeDescriptor) bool { return true }}
}

// member returns a member as it is after the request.
func (p *proposal) member(nodeID uint64) *planner.Member {
	return &p.after.Members[slices.IndexFunc(p.after.Members, func(m planner.Member) bool { return m.NodeID == nodeID })]
}

// splitAround splits the ranges at the ends of a span that has so many bytes. What the ranges inside it do not explain
// lies in those at its ends.
func (p *proposal) splitAround(span rangepb.Span, size int64) {
	var atEnds int64
	for _, r := range p.before.Ranges {
		if span.Covers(r.Desc.Span()) {
			size -= r.Bytes
		} else if span.Overlaps(r.Desc.Span()) {
			atEnds += r.Bytes
		}
	}
	inside := min(max(float64(size)/float64(max(atEnds, 1)), 0), 1)
	var ranges []planner.Range
	for _, r := range p.before.Ranges {
		isInner := func(key []byte) bool { return r.Desc.Span().Contains(key) && bytes.Compare(key, r.Desc.Start) > 0 }
		share, left := inside, planner.Range{}
		if isInner(span.Start) {
			left, r = r.Cut(planner.Split{Key: span.Start}, 1-inside)
			ranges, share = append(ranges, left), 1
		}
		if isInner(span.End) {
			left, r = r.Cut(planner.Split{Key: span.End}, share)
			ranges = append(ranges, left)
		}
		ranges = append(ranges, r)
	}
	p.before.Ranges, p.after.Ranges = ranges, ranges
}

// assess returns what the request would come to, and the risks that it has.
func (p *proposal) assess() findings {
	before, after := p.before.Layout(), p.after.Layout()
	reachable := map[*placementpb.Rule]planner.Survival{}
	best := func(l planner.Layout, key []byte) planner.Survival {
		rule := l.RuleFor(key)
		if _, known := reachable[rule]; !known {
			reachable[rule] = l.Under(rule).Reachable()
		}
		return reachable[rule]
	}
	var was, will []planner.Survival
	for i := range p.before.Ranges {
		r := &p.before.Ranges[i]
		was = append(was, before.Survival(&r.Group).Least(best(before, r.Desc.Start)))
	}
	clear(reachable)
	var found findings
	var least [2]planner.Survival
	concerned, weakened, singled := 0, 0, 0
	for i := range p.after.Ranges {
		d := p.after.Ranges[i].Desc
		will = append(will, best(after, d.Start))
		switch {
		case after.For(d).Voters() == 1 && before.For(d).Voters() > 1:
			singled++
		case will[i].Below(was[i]):
			if weakened++; weakened == 1 {
				found.risks = append(found.risks, fewerFailures(was[i], will[i], "rule "+after.RuleFor(d.Start).Name))
			}
		}
		if !p.concerns(d) {
			continue
		}
		if concerned++; concerned == 1 {
			least = [2]planner.Survival{was[i], will[i]}
		}
		least = [2]planner.Survival{least[0].Least(was[i]), least[1].Least(will[i])}
	}
	if singled > 0 {
		found.risks = append(found.risks, &placementpb.Risk{
			Flag: string(risk.AllowSingleCopy), Message: "all but one copy of these keys would be deleted, and the loss of one disk would then lose them",
		})
	}
	found.preview = p.forecast()
	found.preview.Before, found.preview.After = survivalMessage(least[0]), survivalMessage(least[1])
	return found
}

// fewerFailures returns the risk that the ranges of some subject survive less.
func fewerFailures(was, will planner.Survival, subject string) *placementpb.Risk {
	noun, now, then := "zone", was.Zones, will.Zones
	if will.Nodes < was.Nodes {
		noun, now, then = "node", was.Nodes, will.Nodes
	}
	return &placementpb.Risk{Flag: string(risk.AllowFewerFailures), Message: fmt.Sprintf(
		"the keys of %s survive the loss of %s now, and would survive that of %d", subject, risk.Amount(now, noun), then)}
}

func survivalMessage(s planner.Survival) *placementpb.Survival {
	return &placementpb.Survival{Nodes: uint32(s.Nodes), Zones: uint32(s.Zones)}
}

// forecast returns a preview with the bytes that would be copied, and those that each member would hold.
func (p *proposal) forecast() *placementpb.Preview {
	jobs, rest := planner.Forecast(p.after)
	preview, was, will := &placementpb.Preview{}, bytesByNode(p.before), bytesByNode(rest)
	var gained uint64 // A long forecast does not list all its jobs.
	for _, m := range p.before.Members {
		preview.Holdings = append(preview.Holdings, &placementpb.Holding{NodeId: m.NodeID, BytesBefore: was[m.NodeID], BytesAfter: will[m.NodeID]})
		gained += max(will[m.NodeID], was[m.NodeID]) - was[m.NodeID]
	}
	preview.CopiedBytes = max(workOf(jobs).RemainingBytes, gained)
	return preview
}

func bytesByNode(c *planner.Cluster) map[uint64]uint64 {
	held := map[uint64]uint64{}
	for _, r := range c.Ranges {
		for _, replica := range r.Desc.Voters() {
			held[replica.NodeId] += uint64(r.Bytes)
		}
	}
	return held
}

// workOf sums up the jobs of a forecast, in the remaining ranges and bytes of one.
func workOf(jobs []*placementpb.PlacementJob) *placementpb.PlacementJob {
	work := &placementpb.PlacementJob{RemainingRanges: uint64(len(jobs))}
	for _, job := range jobs {
		if job.TargetNodeId != 0 {
			work.RemainingBytes += job.RemainingBytes
		}
	}
	return work
}

// unmetRule says which rule the request would leave with too few members, or returns "". One that lacks them already counts only if it is named.
func (p *proposal) unmetRule(named string) string {
	lacking := func(c *planner.Cluster, rule *placementpb.Rule) (has, needs int) {
		l := planner.RangeLayout(c.Members, c.Replicas).Under(rule)
		return l.Candidates(), max(l.Voters(), int(rule.Replicas))
	}
	for _, rule := range p.after.Rules.All() {
		has, needs := lacking(p.after, rule)
		had, _ := lacking(p.before, rule)
		if has < needs && (has < had || rule.Name == named) {
			return fmt.Sprintf("rule %s needs %s, and only %d would meet it; add or label a node, or lower the rule's number of replicas", rule.Name, risk.Amount(needs, "node"), has)
		}
	}
	return ""
}

// consent returns the ruling on a request that must not go on: a dry run, or one with a risk that is not accepted.
func consent(r *placementpb.PlacementRequest, found *findings) (v ruling, stop bool) {
	v.preview = found.preview
	v.risks = slices.DeleteFunc(slices.Clone(found.risks), func(k *placementpb.Risk) bool { return slices.Contains(r.Accepted, k.Flag) })
	if len(v.risks) > 0 && !r.DryRun {
		v.outcome = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_RISKY
	}
	return v, r.DryRun || len(v.risks) > 0
}
