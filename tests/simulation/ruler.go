package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the mover change rules and labels, and fill disks.

// pools are the values of the label that every node of a world with rules has.
var pools = []string{"x", "x", "x", "y"}

const poolLabel = "pool"

// zone returns the zone with which the node starts, or "".
func (n *simNode) zone() string {
	if zones := n.w.opt.Zones; len(zones) > 0 {
		return zones[n.index%len(zones)]
	}
	return ""
}

// labels returns those with which the node starts.
func (n *simNode) labels() []*placementpb.Label {
	labels := []*placementpb.Label{{Key: placementpb.ZoneLabel, Value: n.zone()}}
	if n.w.opt.Rules {
		labels = append(labels, &placementpb.Label{Key: poolLabel, Value: pools[(n.index+int(n.w.opt.Seed%4))%len(pools)]})
	}
	return labels
}

// acceptRisks adds the risks of an answer to its request.
func acceptRisks(r *placementpb.PlacementRequest, res *placementpb.PlacementResult) error {
	before := len(r.Accepted)
	for _, risk := range res.Risks {
		if !slices.Contains(r.Accepted, risk.Flag) {
			r.Accepted = append(r.Accepted, risk.Flag)
		}
	}
	if len(r.Accepted) == before {
		return fmt.Errorf("%v is refused for no risk that is left to accept: %v", r, res)
	}
	return nil
}

// changeRules sets or removes a rule, or changes a label. Any of them may be impossible. The planner's work on it meets whatever comes next.
func (m *mover) changeRules() {
	w := m.w
	name := []string{"first", "first", "second", placementpb.DefaultRule}[w.rng.IntN(4)]
	then := func(e moveEvent) func(bool) {
		return func(done bool) {
			m.doing = "a pause"
			w.time.after(w.upTo(time.Second), func() { m.count(e)(done) })
		}
	}
	switch p := w.rng.IntN(10); {
	case p < 6:
		m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET_RULE, Rule: m.drawRule(name)}, false, then(ruleSet))
	case p < 8:
		m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REMOVE_RULE, Rule: &placementpb.Rule{Name: name}}, false, then(ruleRemoved))
	default:
		n, label := m.randomMember(), m.drawLabel()
		if w.rng.IntN(4) == 0 {
			label.Value = ""
		}
		m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_LABEL, NodeId: n.id(), Labels: []*placementpb.Label{label}}, false, then(relabelled))
	}
}

// drawRule returns a rule for one, ten or all of the clients' keys.
func (m *mover) drawRule(name string) *placementpb.Rule {
	rng, rule := m.w.rng, &placementpb.Rule{Name: name}
	if name != placementpb.DefaultRule {
		key := keyAt(rng.IntN(m.w.keys()))
		rule.Prefix = key[:1+rng.IntN(len(key))]
		rule.Replicas = []uint32{1, 2, 3, 3, 3, 3, 5}[rng.IntN(7)]
	}
	for _, labels := range []*[]*placementpb.Label{&rule.Require, &rule.Forbid, &rule.Leader} {
		if rng.IntN(3) == 0 {
			*labels = append(*labels, m.drawLabel())
		}
	}
	return rule
}

func (m *mover) drawLabel() *placementpb.Label {
	if zone := m.randomMember().zone(); zone != "" && m.w.rng.IntN(3) == 0 {
		return &placementpb.Label{Key: placementpb.ZoneLabel, Value: zone}
	}
	return &placementpb.Label{Key: poolLabel, Value: pools[m.w.rng.IntN(len(pools))]}
}

// canLose reports whether every range is to have at least three voters, and its rule admits so many spare members.
func (m *mover) canLose(spares int) bool {
	if m.target < 3 || len(m.w.remaining()) < 3 {
		return false
	}
	if !m.w.opt.Rules {
		return true
	}
	s := m.w.sequencer()
	return s != nil && !slices.ContainsFunc(s.core.Members.List().Rules().All(), func(rule *placementpb.Rule) bool {
		want := demandOf(rule, s.core.Members.List())
		return want.voters() < 3 || want.nodes < want.voters()+spares
	})
}

// tighten has a member report a full disk. Once the sequencer knows, it asks for a move there, which must not begin.
func (m *mover) tighten(n *simNode) {
	w := m.w
	n.disk.tight.Store(true)
	reported := func() bool { return w.auditor == nil || w.auditor.steps.roomless[n.id()].epoch != 0 }
	m.until("the report of a full disk", reported, func() {
		w.time.after(2*viewLag, func() {
			for _, d := range m.ranges() {
				if d.ReplicaOn(n.id()) == nil {
					m.moveOff(n, d)
				}
			}
			w.time.after(w.upTo(2*time.Second), func() {
				n.disk.tight.Store(false)
				m.count(diskTight)(true)
			})
		})
	})
}
