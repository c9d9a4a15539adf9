package membership

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A node that has lost its disk must not vote again where it has voted. The sequencer
// refuses it, but to have one the others may need its vote. So each node introduces itself
// to the others first, as in etcd (etcd/M8), and takes part in nothing before enough of them
// have said that they do not know it in another incarnation.
//
// When most nodes lose their disks at once, nobody may be left who knows them, and they make
// a new cluster. A node with data of the old one must find that out before it talks to them:
// Raft would mix the two, or overwrite the old data. So it compares, too, who answers with
// whom it has on record. A node that runs may have been out of reach meanwhile: it looks again
// at each node that it is connected to anew. It rejects such peers, and ends only if they leave its
// own cluster without a quorum (rivals.go).
//
// Each node writes the voters of the first range from its own --replicas. Nodes that differ in
// it open no streams to each other, and do not count each other's answers: so all that take part
// have the value that most of the meta group's voters have. A node that is on record
// does not end because one other differs: that one may be the odd one.
//
// Once the members have changed, the founders may be gone, so there is no fixed quorum to ask. A
// node whose data directory is on record then takes part at once, and each peer checks it on
// connection. Any other node waits for its registration, so that two empty disks never vote
// under one id. The exception is a founder, which votes in the meta group before it has registered.
// It asks that group's current voters what it would have asked the founders (canvass.go).

// AdmissionConfig says who a node is, and what it knows of the others.
type AdmissionConfig struct {
	ClusterID uint64
	Founding  Founding
	Members   *View
	// Recorded returns the nodes in this node's own data: its replica of the meta group, or its Record.
	Recorded func() *placementpb.NodeList
	// MetaVoters returns the nodes that vote in the meta group.
	MetaVoters func() []uint64
	// HasQuorum reports whether a sequencer answers this node.
	HasQuorum func() bool
	// StoredVersion is the cluster version of this node's data directory at the start.
	StoredVersion uint32
	// ElectionTimeout is how long a founder may be silent before it counts as unreachable.
	ElectionTimeout time.Duration
	Logger          *zap.Logger
}

// Admission decides when a node may take part, and which peers it may talk to. It is safe for
// concurrent use.
type Admission struct {
	cfg         AdmissionConfig
	nodeID      uint64
	incarnation []byte
	// ready is closed when the node may talk to the sequencer, admitted when it may take Raft
	// messages and requests of other nodes.
	ready, admitted         chan struct{}
	markReady, markAdmitted func()
	// lowestVersion is the result of LowestVersion. Only the holder of mu writes it.
	lowestVersion atomic.Uint32

	mu sync.Mutex
	// untried are the founders that have not been asked yet, unconvinced those that have not
	// accepted this node.
	untried, unconvinced []uint64
	// rivals are the members whose last answer came from another cluster with the same id.
	rivals []uint64
	// older are the members whose last answer came from a release before 0.9.0.
	older []uint64
}

// NewAdmission returns the admission of a node that has asked nobody yet.
func NewAdmission(c AdmissionConfig) *Admission {
	a := &Admission{cfg: c, nodeID: c.Members.nodeID, incarnation: c.Members.incarnation, ready: make(chan struct{}), admitted: make(chan struct{})}
	a.markReady, a.markAdmitted = sync.OnceFunc(func() { close(a.ready) }), sync.OnceFunc(func() { close(a.admitted) })
	a.lowestVersion.Store(c.StoredVersion)
	if c.Recorded().IsOther(a.nodeID, a.incarnation) {
		c.Members.Refused()
	}
	// What is on record, a majority of the meta group's voters knows. This node, if it is one of
	// them, was perhaps one of that majority. To ask more of them would keep a new cluster
	// waiting for nodes that it does not need.
	a.unconvinced = without(c.Founding.MetaVoters(), a.nodeID)
	// But two that have both lost their disks do not know each other. So a node that is not on
	// record listens to all that can be reached.
	if !a.OnRecord() {
		a.untried = slices.Clone(a.unconvinced)
	}
	c.Members.Observe(func(*placementpb.NodeList) { a.update(func() {}) })
	return a
}

func without(ids []uint64, id uint64) []uint64 {
	return slices.DeleteFunc(ids, func(other uint64) bool { return other == id })
}

// update changes the state, and draws the consequences.
func (a *Admission) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
	c := &a.cfg
	switch list := c.Members.List(); {
	case c.Members.Excluded() != nil:
	case list.Generation() > 0:
		if bytes.Equal(list.Get(a.nodeID).GetIncarnation(), a.incarnation) {
			a.markAdmitted()
		}
		a.markReady()
	case len(a.untried) == 0 && most(c.Founding.MetaVoters(), func(id uint64) bool { return !slices.Contains(a.unconvinced, id) }):
		a.markAdmitted()
		a.markReady()
	}
}

// Admitted reports whether the node takes part in the cluster.
func (a *Admission) Admitted() bool { return background.Closed(a.admitted) }

// LowestVersion returns the lowest cluster version of the data directories of this node and of the peers that
// it has talked to. Those include all that have voted for it, so a new cluster can begin at that version.
func (a *Admission) LowestVersion() placementpb.Version {
	return placementpb.Version(a.lowestVersion.Load())
}

// WhenAdmitted is closed once the node is admitted.
func (a *Admission) WhenAdmitted() <-chan struct{} { return a.admitted }

// WhenReady is closed once the node may talk to the sequencer.
func (a *Admission) WhenReady() <-chan struct{} { return a.ready }

// Awaited returns the nodes to introduce this one to. It is empty once no answer is needed.
func (a *Admission) Awaited() []uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if background.Closed(a.ready) {
		return nil
	}
	return slices.Clone(a.unconvinced)
}

// Introduction returns what this node says to another.
func (a *Admission) Introduction(to uint64) *placementpb.IntroduceRequest {
	c := &a.cfg
	return &placementpb.IntroduceRequest{
		ClusterId: c.ClusterID, NodeId: a.nodeID, Incarnation: a.incarnation, To: to, Members: c.Members.ifChanged(), HasQuorum: c.HasQuorum(),
	}
}

// Answer answers the introduction of another node. Its errors are gRPC statuses.
func (a *Admission) Answer(r *placementpb.IntroduceRequest) (*placementpb.IntroduceResponse, error) {
	c := &a.cfg
	if r.ClusterId != c.ClusterID {
		return nil, status.Errorf(codes.FailedPrecondition, "cluster ID mismatch: node %x is of cluster %x, node %x of cluster %x: "+
			"their data directories were made with different values of --initial-cluster or --initial-cluster-token, "+
			"or a joining node lacked --initial-cluster-state existing; correct the new node's flags and empty its data directory, "+
			"but never that of a node that has served",
			r.NodeId, r.ClusterId, a.nodeID, c.ClusterID)
	}
	if r.To != a.nodeID {
		return nil, status.Errorf(codes.FailedPrecondition, "node %x means node %x, this is node %x", r.NodeId, r.To, a.nodeID)
	}
	other := a.KnowsOther(r.NodeId, r.Incarnation)
	if !other { // else its members may be those of another cluster with the same id
		a.learn(r.Members, r.HasQuorum)
	}
	return &placementpb.IntroduceResponse{
		Other: other, Incarnation: a.incarnation, TakesPart: a.Admitted(),
		Replicas: uint32(c.Founding.Replication()), Members: c.Members.List(), HasQuorum: c.HasQuorum(), StoredVersion: c.StoredVersion,
		MetaVoters: c.MetaVoters(),
	}, nil
}

// Take takes a peer's answer. It returns nil if the two may talk, and otherwise why not. If the
// answer means that this node must end, Members.Excluded says so afterwards.
func (a *Admission) Take(node uint64, resp *placementpb.IntroduceResponse) error {
	c := &a.cfg
	other := a.KnowsOther(node, resp.Incarnation)
	if !other {
		a.learn(resp.Members, resp.HasQuorum)
	}
	foreign := other || resp.Other || a.contradicts(resp.Members)
	rivals := a.note(&a.rivals, node, foreign && resp.TakesPart)
	isOlder := resp.StoredVersion == 0 // Every release since 0.9.0 states it.
	older := a.note(&a.older, node, isOlder)
	var err error
	switch here, there := c.Founding.Replication(), int(resp.Replicas); {
	case resp.Other && !a.Admitted() && !a.OnRecord():
		c.Members.Refused()
	case foreign && resp.TakesPart && a.NoQuorumWithout(rivals):
		c.Members.Exclude(MadeAnewError{node})
	case other:
		err = otherDirectoryError{node}
	case foreign:
		err = fmt.Errorf("node %x belongs to another cluster that was bootstrapped with the same flags; keep all data directories, and see docs/recovery.md", node)
	case isOlder:
		// It gets no message, so it can neither elect this node nor meet a format that it does not know.
		// A member that can have a quorum without such peers goes on.
		err = OlderPeerError{placementpb.NodeID(node).String()}
		if a.NoQuorumWithout(older) || !a.Admitted() && !a.OnRecord() {
			c.Members.Exclude(err)
		}
	case here != 0 && there != 0 && here != there:
		err = ReplicasError{NodeID: node, Here: here, There: there}
		if resp.TakesPart && !a.Admitted() && !a.OnRecord() {
			c.Members.Exclude(fmt.Errorf("%w; if this node has never served, start it with the cluster's value and an empty --data-dir", err))
		}
	}
	if excluded := c.Members.Excluded(); excluded != nil {
		return excluded
	}
	a.update(func() {
		a.untried = without(a.untried, node)
		if err == nil {
			a.unconvinced = without(a.unconvinced, node)
			a.lowestVersion.Store(min(a.lowestVersion.Load(), resp.StoredVersion))
		}
	})
	return err
}

// note records whether a node is in one of the sets that mu guards, and returns a copy of that set.
func (a *Admission) note(set *[]uint64, node uint64, isIn bool) []uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	*set = without(*set, node)
	if isIn {
		*set = append(*set, node)
	}
	return slices.Clone(*set)
}

// Unreachable says that a node could not be asked, or has not answered for an election timeout.
func (a *Admission) Unreachable(node uint64) {
	a.update(func() { a.untried = without(a.untried, node) })
}

// CheckCaller returns why a node may not open streams to this one, or nil.
func (a *Admission) CheckCaller(node uint64, incarnation []byte) error {
	switch {
	case a.cfg.Members.List().Removed(node):
		return RemovedError{node}
	case a.KnowsOther(node, incarnation):
		return otherDirectoryError{node}
	}
	return nil
}

// KnowsOther reports whether this node knows another one with a different data directory. That
// one must then take part in nothing.
func (a *Admission) KnowsOther(node uint64, incarnation []byte) bool {
	// No other node's word changes the record of this one's own data. It may be newer than the last cut, or older.
	return a.cfg.Recorded().IsOther(node, incarnation) || a.cfg.Members.List().IsOther(node, incarnation)
}

// OnRecord reports whether this node's own data shows that it has taken part in the cluster.
func (a *Admission) OnRecord() bool {
	c := &a.cfg
	return bytes.Equal(c.Recorded().Get(a.nodeID).GetIncarnation(), a.incarnation)
}
