package leaders

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// fixture is the balancer of node 1, which has the sequencer at first, in a cluster whose transfers take no time.
// Each node has its id as the label "n".
type fixture struct {
	*Balancer
	members *placementpb.NodeList
	ranges  map[uint64]*rangepb.RangeDescriptor

	mu        sync.Mutex
	loads     Loads
	sequencer uint64
	// refusing is a node to which transfers fail.
	refusing         uint64
	transfers, calls int
}

func newFixture(nodes uint64) *fixture {
	f := &fixture{ranges: map[uint64]*rangepb.RangeDescriptor{}, loads: Loads{}, sequencer: 1}
	f.members = &placementpb.NodeList{Header: &placementpb.MembershipHeader{Settings: &placementpb.Settings{}}}
	for id := uint64(1); id <= nodes; id++ {
		f.members.Nodes = append(f.members.Nodes, &placementpb.Node{NodeId: id, Labels: []*placementpb.Label{{Key: "n", Value: fmt.Sprint(id)}}})
		f.loads[id] = &placementpb.NodeLoad{}
	}
	f.Balancer = &Balancer{
		NodeID: 1, ElectionTimeout: time.Second, Logger: zap.NewNop(), Local: localRanges{f},
		Survey:     Survey{NodeID: 1, Members: f.members.GetNodes, Call: f.call, Local: func() *placementpb.NodeLoad { return f.load(1) }},
		Leads:      func() []*placementpb.LedRange { return f.load(1).Leads },
		Descriptor: func(id uint64) *rangepb.RangeDescriptor { return f.ranges[id] },
		Members:    func() *placementpb.NodeList { return f.members },
		Sequencer:  func() uint64 { return f.leader(0) },
		MetaVoters: func() []uint64 { return []uint64{1, 2, 3} },

		TransferSequencer: func(to uint64, done func(error)) { done(f.transfer(0, to)) },
	}
	f.Plan.EnsureDefaults()
	return f
}

// lead sets the rule of a prefix, with some nodes as its leaders.
func (f *fixture) lead(prefix string, nodes ...string) {
	rule := &placementpb.Rule{Name: placementpb.DefaultRule}
	if prefix != "" {
		rule.Name, rule.Prefix = prefix, []byte(prefix)
	}
	for _, n := range nodes {
		rule.Leader = append(rule.Leader, &placementpb.Label{Key: "n", Value: n})
	}
	f.members.Header.Settings.Rules = f.members.Rules().With(rule)
}

func (f *fixture) addRange(id uint64, start string, leader uint64, voters ...uint64) {
	f.ranges[id] = &rangepb.RangeDescriptor{RangeId: id, Start: []byte(start)}
	for _, node := range voters {
		f.ranges[id].Replicas = append(f.ranges[id].Replicas, &rangepb.Replica{NodeId: node, ReplicaId: node})
	}
	f.loads[leader].Leads = append(f.loads[leader].Leads, &placementpb.LedRange{RangeId: id, Term: 1, WriteLoad: 1000})
}

func (f *fixture) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fixture) load(node uint64) (load *placementpb.NodeLoad) {
	f.locked(func() { load = proto.CloneOf(f.loads[node]) })
	return load
}

func (f *fixture) call(node uint64, _ string, _, out proto.Message, _ time.Duration, done func(error)) func() {
	f.locked(func() { f.calls++ })
	if load := f.load(node); load == nil {
		done(errors.New("down"))
	} else {
		proto.Merge(out, load)
		done(nil)
	}
	return func() {}
}

// leader returns the node that leads a group.
func (f *fixture) leader(group uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	for node, load := range f.loads {
		if slices.ContainsFunc(load.Leads, func(r *placementpb.LedRange) bool { return r.RangeId == group }) {
			return node
		}
	}
	return f.sequencer
}

func (f *fixture) transfer(group, to uint64) error {
	from := f.leader(group)
	f.mu.Lock()
	defer f.mu.Unlock()
	switch f.transfers++; {
	case to == f.refusing:
		return errors.New("refused")
	case group == 0:
		f.sequencer = to
	default:
		leads := f.loads[from].Leads
		i := slices.IndexFunc(leads, func(r *placementpb.LedRange) bool { return r.RangeId == group })
		f.loads[to].Leads = append(f.loads[to].Leads, leads[i])
		f.loads[from].Leads = slices.Delete(leads, i, i+1)
	}
	return nil
}

// counts returns how many ranges each node leads.
func (f *fixture) counts() string {
	var counts []int
	for _, n := range f.members.Nodes {
		counts = append(counts, len(f.load(n.NodeId).GetLeads()))
	}
	return fmt.Sprint(counts)
}

type localRanges struct{ f *fixture }

func (l localRanges) Transfer(id, to uint64, done func(error)) { done(l.f.transfer(id, to)) }
func (localRanges) Leave(*background.Task) int                 { return 0 }
func (localRanges) Leaving() bool                              { return false }
