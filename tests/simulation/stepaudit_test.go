package simulation

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The range is on the nodes 1 to 3, in the zones a, b and c. Node 4 is in zone a, node 5 in zone b, and node 6 in none.
func TestStepAuditObjects(t *testing.T) {
	type (
		change  = rangepb.ReplicaChange
		request = placementpb.PlacementRequest
	)
	add := func(node uint64) *change {
		return &change{Kind: rangepb.ReplicaChange_KIND_ADD_LEARNER, NodeId: node, ReplicaId: 4, Replaces: 1, Reason: rangepb.MoveReason_MOVE_REASON_REQUESTED}
	}
	move := func(to uint64, joint bool) []*change {
		return []*change{add(to), {Kind: rangepb.ReplicaChange_KIND_PROMOTE, NodeId: to, ReplicaId: 4, Joint: joint}}
	}
	demote := []*change{{Kind: rangepb.ReplicaChange_KIND_DEMOTE, NodeId: 1, ReplicaId: 1}}
	rule := func(prefix, zone string) func(*stepAudit) {
		r := &placementpb.Rule{Name: "r", Prefix: []byte(prefix), Require: []*placementpb.Label{{Key: placementpb.ZoneLabel, Value: zone}}}
		return func(a *stepAudit) {
			a.views[0].Header.Settings = &placementpb.Settings{Rules: &placementpb.Rules{Rules: []*placementpb.Rule{r}}}
		}
	}
	consent := func(to uint64) func(*stepAudit) {
		return func(a *stepAudit) {
			a.consents = []*request{{Action: placementpb.PlacementRequest_ACTION_MOVE, NodeId: 1, TargetNodeId: to}}
		}
	}
	drain, repair := move(5, true), move(5, true)
	drain[0].Reason = rangepb.MoveReason_MOVE_REASON_DRAIN
	repair[0].Reason = rangepb.MoveReason_MOVE_REASON_CORRUPT
	// drainedBeside begins the drain of node 1 while node 3 has a zone.
	drainedBeside := func(zone string) func(*stepAudit) {
		return func(a *stepAudit) {
			earlier := view{NodeList: proto.CloneOf(a.views[0].NodeList), replaced: time.Millisecond}
			earlier.Get(3).Zone = zone
			a.views[0].Get(1).Draining = true
			a.views = []view{earlier, a.views[0]}
		}
	}
	nothing := func(*stepAudit) {}
	for name, c := range map[string]struct {
		changes []*change
		prepare func(*stepAudit)
		want    string
	}{
		"a joint move within a zone":    {move(4, true), nothing, ""},
		"a plain move within a zone":    {move(4, false), nothing, "from 1 nodes or 1 zones to 1 nodes or 0 zones"},
		"a move to another's zone":      {move(5, true), nothing, "to 1 nodes or 0 zones"},
		"a move to a node without zone": {move(6, true), nothing, "to 1 nodes or 0 zones"},
		"an accepted move":              {move(5, true), consent(5), ""},
		"another move was accepted":     {move(5, true), consent(6), "lowers"},
		"a move from an absent node":    {move(5, true), func(a *stepAudit) { a.absent = []uint64{1} }, ""},
		"a drain without consent":       {drain, drainedBeside("c"), "lowers"},
		"a drain before the third zone": {drain, drainedBeside(""), ""},
		"a repair without a report":     {repair, nothing, "lowers"},
		"a repair from before a split":  {repair, func(a *stepAudit) { a.corruptOn[1] = true }, ""},
		"a demotion below the target":   {demote, nothing, "to 0 nodes"},
		"a demotion to a lower target":  {demote, func(a *stepAudit) { a.views[0].Header.Replicas = 2 }, ""},
		"a corrupt replica's demotion":  {demote, func(a *stepAudit) { a.corrupt[[2]uint64{1, 1}] = true }, ""},
		"a forbidden node":              {[]*change{add(4)}, rule("k", "b"), "admits none"},
		"a void rule":                   {[]*change{add(4)}, rule("k", "z"), ""},
		"across a rule's boundary":      {[]*change{add(4)}, rule("k1", "b"), ""},
		"a full disk":                   {[]*change{add(4)}, func(a *stepAudit) { a.roomless[4] = fullReport{} }, "full"},
	} {
		w, members := &world{}, &placementpb.NodeList{Header: &placementpb.MembershipHeader{Replicas: 3}}
		for i, zone := range []string{"a", "b", "c", "a", "b", ""} {
			w.nodes, members.Nodes = append(w.nodes, &simNode{}), append(members.Nodes, &placementpb.Node{NodeId: uint64(i + 1), Zone: zone})
		}
		a := newStepAudit(w)
		a.views = []view{{NodeList: members, version: placementpb.RulesVersion}}
		c.prepare(&a)
		d := &rangepb.RangeDescriptor{RangeId: 1, Start: []byte("k1"), End: []byte("k3")}
		for id := uint64(1); id <= 3; id++ {
			d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: id, ReplicaId: id})
		}
		var objection error
		for _, change := range c.changes {
			after, err := d.After(change)
			must(t, err)
			objection, d = a.judge(step{d, after, change, time.Second}), after
		}
		if (objection == nil) != (c.want == "") || objection != nil && !strings.Contains(objection.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, objection, c.want)
		}
	}
}

// The zone fails as soon as another replica has applied the promotion. The old replica leads, and so must hand over first.
func TestRangeOutlastsTheZoneOfItsMove(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 6, Replicas: 3, Shards: 1, Registers: true, Zones: []string{"a", "b", "c"}})
	old, witness, incoming := w.nodes[0], w.nodes[1], w.nodes[3]
	w.placeSequencer(t, witness)
	w.awaitMetaVoters(t, 1, 2, 3, 4, 5)
	w.put(t, witness, "before")
	w.placeLeader(t, 1, old)
	w.set(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: 1, NodeId: old.id(), TargetNodeId: incoming.id()}, func() {})
	known := func() *rangepb.RangeDescriptor { return witness.core.Ranges.Readers.Known(1) }
	w.until(t, 10*time.Second, "four voters", func() bool { return len(known().Voters()) == 4 })
	must(t, old.holdDown())
	must(t, incoming.holdDown())
	w.pass(t, electionTimeout) // A write that the dead leader may have got has no certain fate.
	w.put(t, witness, "after")
	w.until(t, 10*time.Second, "the end of the joint configuration", func() bool { return !known().HasVoterOn(old.id()) })
}

// The prefix is the left half of its last split. Until then it keeps the replicas that the keys above it need.
func TestBothHalvesOfASplitFollowTheirRules(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Replicas: 3, Shards: 1, Registers: true})
	w.awaitMetaVoters(t, 1, 2, 3)
	rule := &placementpb.Rule{Name: "few", Prefix: []byte("k"), Replicas: 2}
	w.order(t, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET_RULE, Rule: rule, Accepted: []string{string(risk.AllowFewerFailures)}})
	w.until(t, 10*time.Second, "two replicas", func() bool { return len(w.nodes[0].core.Router.Directory().Lookup(rule.Prefix).Replicas) == 2 })
}
