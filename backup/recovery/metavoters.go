package recovery

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// holdsEveryMajority reports whether the survivors are a majority of the applied voters, and of those after each
// unapplied change. The first committed entry that the newest log lacked would then be on one of them.
func (g *metaGroup) holdsEveryMajority(changes []*raftpb.Entry) bool {
	_, conf, _ := g.log.InitialState() // It cannot fail.
	voters := conf.GetVoters()
	for _, e := range changes {
		if !g.holdsMajority(voters) {
			return false
		}
		voters = votersAfter(voters, e)
	}
	return g.holdsMajority(voters)
}

func (g *metaGroup) holdsMajority(voters []uint64) bool {
	members, present := g.state.Members(), 0
	for _, node := range g.holders {
		if slices.Contains(voters, members.MetaReplica(node)) {
			present++
		}
	}
	return 2*present > len(voters)
}

// votersAfter returns the voters after a change of one replica, which is all that Hawser proposes. After any other
// entry it returns none, so that nobody is a majority.
func votersAfter(voters []uint64, e *raftpb.Entry) []uint64 {
	var cc raftpb.ConfChangeV2
	if e.GetType() != raftpb.EntryConfChangeV2 || proto.Unmarshal(e.GetData(), &cc) != nil || len(cc.Changes) != 1 {
		return nil
	}
	change := cc.Changes[0]
	others := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return id == change.GetNodeId() })
	switch change.GetType() {
	case raftpb.ConfChangeAddNode:
		return append(others, change.GetNodeId())
	case raftpb.ConfChangeUpdateNode:
		return voters
	default:
		return others
	}
}
