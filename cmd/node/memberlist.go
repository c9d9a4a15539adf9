package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// RemovedError says that a node was removed from its cluster. The text begins as etcd's.
type RemovedError struct{ NodeID uint64 }

func (e RemovedError) Error() string {
	return fmt.Sprintf("the member has been permanently removed from the cluster (member %x): "+
		"to use this machine again, delete its data directory and add a new member", e.NodeID)
}

// members is this node's view of the members of the cluster. It is safe for concurrent use.
//
// The view starts from the data directory. It then takes the newest generation that any
// source shows: cuts, the local meta replica, and peers when they connect. So a node that was
// down while all the members that it knew were replaced still finds its cluster.
type members struct {
	nodeID      uint64
	incarnation []byte
	client      *client.Client
	policy      MemberPolicy
	// canListen is Peers.CanListen, or nil.
	canListen func() error

	known atomic.Pointer[placementpb.NodeList]
	// mu orders the changes of known, and the calls of observers.
	mu        sync.Mutex
	observers []func(*placementpb.NodeList)

	// excluded ends when this node may no longer take part. Its cause says why.
	excluded context.Context
	exclude  context.CancelCauseFunc
}

func newMembers(nodeID uint64, incarnation []byte, initial *placementpb.NodeList) *members {
	m := &members{nodeID: nodeID, incarnation: incarnation}
	m.excluded, m.exclude = context.WithCancelCause(context.Background())
	m.take(initial, true)
	return m
}

// List returns the members as this node knows them. The result is immutable.
func (m *members) List() *placementpb.NodeList { return m.known.Load() }

// Known returns the nodes of List.
func (m *members) Known() []*placementpb.Node { return m.List().GetNodes() }

// ifChanged returns List, or nil while the members are the founders.
func (m *members) ifChanged() *placementpb.NodeList {
	if l := m.List(); l.Generation() > 0 {
		return l
	}
	return nil
}

// Excluded returns why this node may no longer take part in the cluster, or nil.
func (m *members) Excluded() error { return context.Cause(m.excluded) }

// wasRemoved reports whether this node knows that it was removed from the cluster.
func (m *members) wasRemoved() bool { return errors.As(m.Excluded(), new(RemovedError)) }

// IsLearner implements proxy.Members.
func (m *members) IsLearner() bool { return m.List().Get(m.nodeID).GetRole().IsLearner() }

// Observe calls f with the members now and after each change. f must not block.
func (m *members) Observe(f func(*placementpb.NodeList)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.observers = append(m.observers, f)
	f(m.List())
}

// cut takes the members of a cut, if it has them.
func (m *members) cut(c *placementpb.Cut) { m.take(c.Nodes, true) }

// Learn takes the members as another source knows them, if they are of a newer generation.
func (m *members) Learn(l *placementpb.NodeList) {
	if l.Generation() > m.List().Generation() && meta.CheckMembers(l) == "" {
		m.take(l, false)
	}
}

// take replaces the view. Registrations do not count as generations, so a list that is known
// to be current also replaces one of the same generation.
func (m *members) take(l *placementpb.NodeList, current bool) {
	if len(l.GetNodes()) == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.List().Generation()
	if l.Generation() < before || l.Generation() == before && !current {
		return
	}
	m.known.Store(l)
	switch self := l.Get(m.nodeID); {
	case l.Removed(m.nodeID):
		m.exclude(RemovedError{m.nodeID})
	case l.Generation() > 0 && self.Started() && !bytes.Equal(self.Incarnation, m.incarnation):
		m.exclude(BootstrappedError{m.nodeID})
	}
	for _, f := range m.observers {
		f(l)
	}
}
