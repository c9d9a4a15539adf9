package membership

import (
	"slices"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// StartCanvass admits a founder that has not registered although the members have changed. It has a
// vote in the meta group from the start, and the sequencer that would register it may need that vote.
// Any other member gets its vote after its registration, and waits for that.
func (a *Admission) StartCanvass(g *background.Group, carry Carrier) {
	if a.Admitted() {
		return
	}
	g.Go(func(t *background.Task) {
		// With a sequencer, the registration comes first and nothing is sent.
		for t.Sleep(a.cfg.ElectionTimeout) && !a.Admitted() && a.cfg.Members.Excluded() == nil {
			if a.cfg.Members.List().Generation() == 0 {
				continue
			}
			voters, accepting := a.canvass(t, carry)
			// The node itself counts, as it does among the founders.
			if slices.Contains(voters, a.nodeID) && most(voters, func(id uint64) bool { return id == a.nodeID || slices.Contains(accepting, id) }) {
				a.admitVoter()
			}
		}
	})
}

// canvass introduces the node to all members at once, and waits for each that answers in time. It
// returns those that accept it, and the meta group's voters according to one that takes part.
func (a *Admission) canvass(t *background.Task, carry Carrier) (voters, accepting []uint64) {
	others := slices.DeleteFunc(slices.Clone(a.cfg.Members.Known()), func(m *placementpb.Node) bool { return m.NodeId == a.nodeID })
	answers := make([]*placementpb.IntroduceResponse, len(others))
	if !t.Parallel(len(others), func(t *background.Task, i int) {
		resp, err := carry(t, a.Introduction(others[i].NodeId), false, a.cfg.ElectionTimeout)
		if err == nil && a.Take(others[i].NodeId, resp) == nil {
			answers[i] = resp
		}
	}) {
		return nil, nil
	}
	for i, resp := range answers {
		if resp == nil {
			continue
		}
		accepting = append(accepting, others[i].NodeId)
		// A replica that is behind may lack a promotion, so the largest group counts.
		if resp.TakesPart && resp.Members.Generation() == a.cfg.Members.List().Generation() && len(resp.MetaVoters) > len(voters) {
			voters = resp.MetaVoters
		}
	}
	return voters, accepting
}

func (a *Admission) admitVoter() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.cfg.Members.Excluded() == nil && !a.Admitted() {
		a.cfg.Logger.Info("voting before registration: a majority of the meta voters knows no other data directory of this member",
			zap.Stringer("member-id", placementpb.NodeID(a.nodeID)))
		a.markAdmitted()
	}
}
