package datadir

import (
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// peerWaitTimeouts is for how many election timeouts --force-new-cluster looks for a majority.
const peerWaitTimeouts = 3

// Discover asks the node at some peer URLs which cluster it belongs to. It calls done once, unless
// it is cancelled.
type Discover func(urls []string, done func(*placementpb.DiscoverResponse, error)) (cancel func())

// quorumSearch finds out whether a stopped node's cluster is alive.
type quorumSearch struct {
	discover Discover
	self     engine.Identity
	// pause is the time between two rounds of calls, and limit that of the whole search.
	pause, limit time.Duration
}

// run reports whether this node and the peers that answer are a majority of the voters. It waits
// for peers that are starting at the same time.
func (s quorumSearch) run(t *background.Task, members *placementpb.NodeList) bool {
	deadline := t.Now().Add(s.limit)
	running := []uint64{s.self.NodeID}
	for {
		missing := slices.DeleteFunc(slices.Clone(members.Nodes), func(m *placementpb.Node) bool { return slices.Contains(running, m.NodeId) })
		for _, a := range s.ask(t, missing, deadline) {
			if a.GetClusterId() == s.self.ClusterID {
				if running = append(running, a.nodeID); a.Members.Generation() > members.Generation() {
					members = a.Members
				}
			}
		}
		if isMajority(members, running) {
			return true
		}
		if !t.Sleep(min(s.pause, deadline.Sub(t.Now()))) || !t.Now().Before(deadline) {
			return false
		}
	}
}

// answer is a node's response, which is nil after an error.
type answer struct {
	nodeID uint64
	*placementpb.DiscoverResponse
}

// ask calls all nodes at once, and returns the answers that come before the deadline.
func (s quorumSearch) ask(t *background.Task, nodes []*placementpb.Node, deadline time.Time) (got []answer) {
	answers := make(chan answer, len(nodes))
	var arrived background.Signal
	for _, m := range nodes {
		cancel := s.discover(m.PeerUrls, func(resp *placementpb.DiscoverResponse, err error) {
			if status.Code(err) == codes.Unimplemented {
				resp = &placementpb.DiscoverResponse{ClusterId: s.self.ClusterID} // An earlier release.
			}
			answers <- answer{m.NodeId, resp}
			arrived.Notify()
		})
		defer cancel()
	}
	for len(answers) < len(nodes) && t.Now().Before(deadline) && !t.Stopped() {
		t.Wait(&arrived, deadline.Sub(t.Now()))
	}
	for len(answers) > 0 {
		got = append(got, <-answers)
	}
	return got
}

// isMajority reports whether the nodes are a majority of the voting members. One node alone never
// is: its learners would keep it from being the cluster of one that the flag asks for.
func isMajority(members *placementpb.NodeList, nodes []uint64) bool {
	voters, present := 0, 0
	for _, m := range members.Nodes {
		if !m.Role.IsLearner() {
			if voters++; slices.Contains(nodes, m.NodeId) {
				present++
			}
		}
	}
	return len(nodes) > 1 && 2*present > voters
}
