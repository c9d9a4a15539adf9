package admin

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/census"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// tolerance compares the members with the number of failures that the settings ask to survive.
type tolerance struct {
	// voters counts the voting members that stay, whether or not they are up.
	voters int
	// needed is the fewest voters that survive those failures. It is odd, or 0 if the setting is unknown.
	needed int
}

// toleranceOf applies the setting replicas, which may be unknown. A number asks for that many voters. With auto, a
// cluster asks for as many as it has had, except that two ask for a third, and one that has only moved asks for one.
func toleranceOf(members *placementpb.NodeList, settings *adminpb.ClusterSettings) tolerance {
	var t tolerance
	for _, n := range members.GetNodes() {
		if n.Role == placementpb.MemberRole_MEMBER_ROLE_VOTER {
			t.voters++
		}
	}
	replicas := int(settings.GetReplicas())
	if replicas == 0 {
		return t
	}
	asked := replicas
	switch peak := census.PeakVoters(members); {
	case !settings.GetReplicasAuto():
	case peak == 2 && t.voters > 1:
		asked = 3
	default:
		asked = min(max(peak, 1), replicas)
	}
	t.needed = votersFor(asked)
	return t
}

// failuresOf returns how many failures a Raft group of n voters survives.
func failuresOf(n int) int { return (n - 1) / 2 }

// votersFor returns the fewest voters that survive as many failures as n do.
func votersFor(n int) int { return 2*failuresOf(n) + 1 }

// neededInMeta is needed, for the meta group.
func (t tolerance) neededInMeta() int { return min(t.needed, placementpb.MaxMetaVoters) }

// failuresWanted returns how many failures the whole cluster should survive, or nil if that is unknown. It is
// the least that any rule asks for.
func (t tolerance) failuresWanted(goals map[string]replicaGoal) *uint32 {
	if t.needed == 0 {
		return nil
	}
	needed := t.neededInMeta()
	for _, goal := range goals { // in any order: the least
		needed = min(needed, goal.needed)
	}
	return new(uint32(failuresOf(needed)))
}

// toleranceProblems returns what would limit the failures survived even if all members were up. Their
// remedies need a quorum, so there are none without one.
func (v *clusterView) toleranceProblems(t tolerance) (found problemList) {
	if !v.quorum {
		return nil
	}
	if t.voters < t.needed {
		found = append(found, v.tooFewVoters(t))
	}
	if have, possible := len(v.metaVoters), min(t.neededInMeta(), t.voters); have > 0 && have < possible {
		found.add("meta-under-replicated", "hawser job list", "The meta group has %d of the %d voters that it needs. A member gets its vote once it has caught up.", have, possible)
	}
	return found
}

// tooFewVoters advises the promotion of a learner if there is one, and otherwise a new member.
func (v *clusterView) tooFewVoters(t tolerance) *adminpb.Problem {
	learner := v.nextVoter()
	advise := func(command, format string, detail any) *adminpb.Problem {
		const state = "The cluster survives fewer failures than the setting replicas asks for: it has %d of the %d voting members that it needs. "
		return &adminpb.Problem{Kind: "too-few-voters", NodeId: learner.GetNodeId(), Command: command, Message: fmt.Sprintf(state+format, t.voters, t.needed, detail)}
	}
	switch name := v.nodes.Label(learner.GetNodeId()); {
	case learner == nil:
		return advise("etcdctl member add NAME --learner --peer-urls=URL", "Add a member and promote it, or accept this size with 'hawser cluster set replicas=%d'.", t.voters)
	case v.loads[learner.NodeId] == nil:
		return advise("hawser node list", "Node %s is a learner that does not answer. Start it and promote it, or remove it and add another.", name)
	case learner.AutoPromote:
		return advise("hawser job list", "Node %s is joining, and will vote once it has caught up.", name)
	default:
		return advise(fmt.Sprintf("etcdctl member promote %x", learner.NodeId), "Node %s is a learner, and has no vote until you promote it.", name)
	}
}

// nextVoter returns a learner that stays, or nil. It prefers one that answers. One that does not still counts
// towards --max-learners, so adding another may fail.
func (v *clusterView) nextVoter() (silent *placementpb.Node) {
	for _, n := range v.nodes.GetNodes() {
		if !n.Role.IsLearner() || n.Role.Leaving() {
			continue
		}
		if v.loads[n.NodeId] != nil {
			return n
		}
		silent = n
	}
	return silent
}
