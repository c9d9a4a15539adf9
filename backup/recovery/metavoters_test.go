package recovery

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/raftlog"
)

func appendMetaChange(t *testing.T, s *survivor, change *raftpb.ConfChangeV2) {
	log, err := raftlog.Load(s.DB, durable.MetaGroupID)
	check(t, err)
	data, err := proto.Marshal(change)
	check(t, err)
	index, term := lastPosition(log)
	b := s.DB.(*pebble.DB).NewBatch()
	check(t, log.Append(b, []*raftpb.Entry{{Index: new(index + 1), Term: &term, Type: raftpb.EntryConfChangeV2.Enum(), Data: data}}))
	check(t, b.Commit(pebble.NoSync))
}

// The members 1 to 5 vote in the applied configuration, and the first few survive.
func TestMetaQuorumNeedsAMajorityOfEveryConfigurationInTheLog(t *testing.T) {
	const promote, demote, remove = raftpb.ConfChangeAddNode, raftpb.ConfChangeAddLearnerNode, raftpb.ConfChangeRemoveNode
	type tail = []*raftpb.ConfChangeV2
	change := func(kind raftpb.ConfChangeType, ids ...uint64) *raftpb.ConfChangeV2 {
		c := new(raftpb.ConfChangeV2)
		for _, id := range ids {
			c.Changes = append(c.Changes, &raftpb.ConfChangeSingle{Type: &kind, NodeId: &id})
		}
		return c
	}
	for name, c := range map[string]struct {
		survivors uint64
		tail      tail
		want      bool
	}{
		"a lost voter is demoted":    {3, tail{change(demote, 5)}, true},
		"a learner is added":         {3, tail{change(demote, 6)}, true},
		"nothing changes":            {3, tail{change(raftpb.ConfChangeUpdateNode, 1)}, true},
		"four of six":                {4, tail{change(promote, 6)}, true},
		"three of six":               {3, tail{change(promote, 6)}, false},
		"a survivor is demoted":      {3, tail{change(demote, 3)}, false},
		"a survivor is removed":      {3, tail{change(remove, 3)}, false},
		"a minority in between":      {3, tail{change(promote, 6), change(remove, 5)}, false},
		"a majority only afterwards": {2, tail{change(remove, 5), change(remove, 4)}, false},
		"a joint configuration":      {3, tail{change(remove, 5, 3)}, false},
	} {
		cluster := meta.NewBootstrap(7, nil, nil)
		for id := range uint64(5) {
			cluster.Nodes = append(cluster.Nodes, &placementpb.Node{NodeId: id + 1})
		}
		var survivors []*survivor
		for id := range c.survivors {
			survivors = append(survivors, survivorAt(t, id+1, cluster, 10))
		}
		for _, change := range c.tail {
			appendMetaChange(t, survivors[0], change)
		}
		e, err := gather(survivors, t.Errorf)
		if check(t, err); e.meta.hasQuorum != c.want {
			t.Errorf("%s: quorum %t, want %t", name, e.meta.hasQuorum, c.want)
		}
	}
}
