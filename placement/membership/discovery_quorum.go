package membership

import (
	"errors"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// MajorityRuns reports whether a stopped member and the peers that answer before t stops are a majority of
// its cluster's voters. So it waits for peers that are starting at the same time.
func MajorityRuns(t *background.Task, ask Ask, pause time.Duration, clusterID, nodeID uint64, members *placementpb.NodeList) (runs bool) {
	others := slices.DeleteFunc(slices.Clone(members.Nodes), func(m *placementpb.Node) bool { return m.NodeId == nodeID })
	absent := func(a Answer) bool { return a.GetClusterId() != clusterID && !errors.Is(a.Err, ErrOtherRelease) }
	ask.Search(t, URLsOf(others), pause, absent, func(answers []Answer) bool {
		running := []uint64{nodeID}
		for i, a := range answers {
			if absent(a) {
				continue
			}
			if running = append(running, others[i].NodeId); a.GetMembers().Generation() > members.Generation() {
				members = a.Members
			}
		}
		// One node alone is no majority: its learners would keep it from being the cluster of one that the flag asks for.
		runs = len(running) > 1 && most(placementpb.NonLearners(members.Nodes), func(id uint64) bool { return slices.Contains(running, id) })
		return runs
	})
	return runs
}
