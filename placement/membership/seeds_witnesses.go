package membership

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxWitnesses bounds the memory that callers of the peer port can take.
const maxWitnesses = 1024

// witnesses are the members that have recently dialled a peer and reached this candidate instead.
//
// Replacing a voter leaves its groups a vote short for a while. If it has lost its disk, that costs
// nothing. If it is only cut off, and a second process has its URLs, one more lost disk could cost
// a quorum that the voter's return would have saved. So a majority must first find the candidate in
// its place. It is safe for concurrent use.
type witnesses struct {
	// validFor is how long a dial counts.
	validFor time.Duration

	mu      sync.Mutex
	dialled map[witness]time.Time
}

type witness struct{ clusterID, nodeID uint64 }

func newWitnesses(validFor time.Duration) *witnesses {
	return &witnesses{validFor: validFor, dialled: map[witness]time.Time{}}
}

func (w *witnesses) add(member witness, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.dialled) >= maxWitnesses {
		maps.DeleteFunc(w.dialled, func(_ witness, at time.Time) bool { return now.Sub(at) > w.validFor })
	}
	if len(w.dialled) < maxWitnesses {
		w.dialled[member] = now
	}
}

// check returns an error if a voter of the cluster has the URLs, and too few others are witnesses.
func (w *witnesses) check(cluster *placementpb.JoinStatus, urls []string, now time.Time) error {
	earlier := MemberAt(cluster.Members, urls)
	if earlier == nil || !earlier.Role.Votes() {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	var voters, others, found int
	for _, m := range cluster.Members.Nodes {
		// Founders vote before they have started, and added members do not.
		if !m.Role.Votes() || !m.Started() && cluster.Members.Generation() > 0 {
			continue
		}
		voters++
		if m == earlier {
			continue
		}
		others++
		if at, ok := w.dialled[witness{cluster.ClusterId, m.NodeId}]; ok && now.Sub(at) <= w.validFor {
			found++
		}
	}
	// A large cluster can work with no more members than a majority of its meta group.
	needed := min(min(voters, placementpb.MaxMetaVoters)/2+1, others)
	if found >= needed {
		return nil
	}
	return fmt.Errorf("member %x has this node's peer URLs, and only %d of the %d voters that must reach this node there have done so; "+
		"check DNS, --initial-advertise-peer-urls and that the member is not running elsewhere; if others are down, %w",
		earlier.NodeId, found, needed, errNoQuorum)
}
