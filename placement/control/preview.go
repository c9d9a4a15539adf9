package control

import (
	"bytes"
	"cmp"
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
	concerns  func(*rangepb.RangeDescriptor) bool
	metaGroup *rangepb.RangeDescriptor
}

// propose returns a proposal that changes nothing yet, and concerns all ranges.
func (s *snapshot) propose() proposal {
	before := s.cluster(false)
	after := *before
	after.Members = slices.Clone(before.Members)
	return proposal{before, &after, func(*rangepb.RangeDescriptor) bool { return true }, s.meta.Desc}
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

// outlook is the survival of a range before and after a request.
type outlook struct{ was, will planner.Survival }

// outlooks returns that of each range. Both sides take all members to work, since a failure now is not the request's doing.
func (p *proposal) outlooks() (all []outlook) {
	repaired := *p.before
	repaired.Members = slices.Clone(repaired.Members)
	for i := range repaired.Members {
		repaired.Members[i].Lost = false
	}
	before, after := repaired.Layout(), p.after.Layout()
	reachedBefore, reachedAfter := reachableByRule(before), reachableByRule(after)
	for _, r := range p.before.Ranges {
		now := before.Survival(&planner.Group{Desc: r.Desc})
		all = append(all, outlook{now.Least(reachedBefore(r.Desc.Start)), reachedAfter(r.Desc.Start)})
	}
	return all
}

// metaOutlook returns that of the meta group. A member that is down gets no vote that it lacks, so it is left out.
func (p *proposal) metaOutlook() outlook {
	layoutOf := func(c *planner.Cluster) planner.Layout {
		members := slices.DeleteFunc(slices.Clone(c.Members), func(m planner.Member) bool { return m.Down && !p.metaGroup.HasVoterOn(m.NodeID) })
		return metaLayoutUnder(c.Layout().RuleFor(nil), members, p.metaGroup, c.Replicas)
	}
	before := layoutOf(p.before)
	return outlook{before.Survival(&planner.Group{Desc: p.metaGroup}).Least(before.Reachable()), layoutOf(p.after).Reachable()}
}

// reachableByRule returns a function that gives the best survival for a key. It computes that once for each rule.
func reachableByRule(l planner.Layout) func(key []byte) planner.Survival {
	known := map[*placementpb.Rule]planner.Survival{}
	return func(key []byte) planner.Survival {
		rule := l.RuleFor(key)
		if _, ok := known[rule]; !ok {
			known[rule] = l.Under(rule).Reachable()
		}
		return known[rule]
	}
}

// assess returns what the request would come to, and the risks that it has: the first of each kind.
func (p *proposal) assess() findings {
	before, after := p.before.Layout(), p.after.Layout()
	var single, fewer *placementpb.Risk
	var least *outlook
	mostZones := 0
	for i, o := range p.outlooks() {
		d := p.after.Ranges[i].Desc
		switch rule := "rule " + after.RuleFor(d.Start).Name; {
		case after.For(d).Voters() == 1 && before.For(d).Voters() > 1:
			single = &placementpb.Risk{
				Flag: string(risk.AllowSingleCopy), Message: "all but one copy of the keys of " + rule + " would be deleted, and the loss of one disk would then lose them",
			}
		case fewer == nil && o.will.Below(o.was):
			fewer = fewerFailures(o.was, o.will, rule)
		}
		mostZones = max(mostZones, o.will.Zones)
		if p.concerns(d) {
			least = cmp.Or(least, &o)
			least = &outlook{least.was.Least(o.was), least.will.Least(o.will)}
		}
	}
	// Keys outlast a zone only if the meta group does.
	least = cmp.Or(least, &outlook{})
	if meta := p.metaOutlook(); meta.will.Zones < min(meta.was.Zones, mostZones) {
		least.will.Zones = min(least.will.Zones, meta.will.Zones)
		fewer = cmp.Or(fewer, &placementpb.Risk{Flag: string(risk.AllowFewerFailures), Message: fmt.Sprintf(
			"the meta group survives the loss of %s now, and would survive that of %d", risk.Amount(meta.was.Zones, "zone"), meta.will.Zones)})
	}
	found := findings{preview: p.forecast(), risks: slices.DeleteFunc([]*placementpb.Risk{fewer, single}, func(r *placementpb.Risk) bool { return r == nil })}
	found.preview.Before, found.preview.After = survivalMessage(least.was), survivalMessage(least.will)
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
	hasLeader := func(c *planner.Cluster, rule *placementpb.Rule) bool {
		members := slices.Clone(c.Members)
		for i := range members { // A drain may take the last leader, as for maintenance.
			members[i].Draining = p.before.Members[i].Draining
		}
		return planner.RangeLayout(members, c.Replicas).Under(rule).HasPreferred()
	}
	for _, rule := range p.after.Rules.All() {
		has, needs := lacking(p.after, rule)
		had, _ := lacking(p.before, rule)
		if has < needs && (has < had || rule.Name == named) {
			return fmt.Sprintf("rule %s needs %s, and only %d would meet it; add or label a node, or lower the rule's number of replicas", rule.Name, risk.Amount(needs, "node"), has)
		}
		if !hasLeader(p.after, rule) && (rule.Name == named || hasLeader(p.before, rule)) {
			return fmt.Sprintf("no node that meets rule %s has the labels of its leaders; label one first", rule.Name)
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
