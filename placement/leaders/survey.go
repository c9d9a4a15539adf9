package leaders

import (
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// surveyTimeout is how long the balancer waits for a node to report its load.
const surveyTimeout = 2 * time.Second

// Loads are the loads of nodes, by node id.
type Loads = map[uint64]*placementpb.NodeLoad

// Survey asks all members how busy they are.
type Survey struct {
	ClusterID, NodeID uint64
	Members           func() []*placementpb.Node
	// Call makes a unary call to another node. It calls done once, also after cancel.
	Call func(node uint64, method string, in, out proto.Message, timeout time.Duration, done func(error)) (cancel func())
	// Local returns the load of this node. A standalone proxy returns nil.
	Local func() *placementpb.NodeLoad
}

// Start calls done once, with the loads of the nodes that answer before the timeout or cancel.
func (s Survey) Start(timeout time.Duration, done func(Loads)) (cancel func()) {
	others := slices.DeleteFunc(slices.Clone(s.Members()), func(n *placementpb.Node) bool { return n.NodeId == s.NodeID })
	var mu sync.Mutex
	loads, waiting := Loads{}, len(others)+1
	answered := func(node uint64, load *placementpb.NodeLoad, ok bool) {
		mu.Lock()
		if ok {
			loads[node] = load
		}
		waiting--
		last := waiting == 0
		mu.Unlock()
		if last {
			done(loads)
		}
	}
	request := &placementpb.LoadRequest{ClusterId: s.ClusterID}
	cancels := make([]func(), len(others))
	for i, n := range others {
		load := &placementpb.NodeLoad{}
		cancels[i] = s.Call(n.NodeId, placementpb.Nodes_Load_FullMethodName, request,
			load, timeout, func(err error) { answered(n.NodeId, load, err == nil) })
	}
	own := s.Local()
	answered(s.NodeID, own, own != nil)
	return func() {
		for _, cancel := range cancels {
			cancel()
		}
	}
}

// await runs a survey. It fails only if the task stops.
func (s Survey) await(t *background.Task) (_ Loads, ok bool) {
	loads, err := background.Await(t, background.Forever, func(done func(Loads, error)) func() {
		return s.Start(surveyTimeout, func(loads Loads) { done(loads, nil) })
	})
	return loads, err == nil && !t.Stopped()
}
