// Package membership is a node's side of cluster membership: who the members are ([View]), who founded the cluster
// ([Founding]), whether the node may take part ([Admission] and [Join]), the cluster version ([Version]), and who
// leads the meta group ([MetaStatus]). The sequencer decides every change. This package must never decide one: it
// follows those decisions, and ends a node that they exclude.
//
// Three groups of files find a cluster. discovery_*.go asks nodes that are known only by their URLs, and never
// joins another cluster by itself. seeds*.go implements --join (DESIGN.md), and never takes silence for the absence
// of a cluster. etcd_*.go takes the initial members from DNS or etcd's discovery service, and never returns a
// partial list.
package membership

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// View is this node's view of the members of the cluster. It is safe for concurrent use.
//
// The view starts from the data directory. It then takes the newest generation that any
// source shows: cuts, the local meta replica, and peers when they connect. So a node that was
// down while all the members that it knew were replaced still finds its cluster.
type View struct {
	nodeID      uint64
	incarnation []byte

	known atomic.Pointer[placementpb.NodeList]
	// mu orders the changes of known, and the calls of observers.
	mu        sync.Mutex
	observers []func(*placementpb.NodeList)

	// excluded ends when this node may no longer take part. Its cause says why.
	excluded context.Context
	exclude  context.CancelCauseFunc
	ending   background.Signal
}

// NewView returns the view of a node, or of a standalone proxy, which has no incarnation.
func NewView(nodeID uint64, incarnation []byte, initial *placementpb.NodeList) *View {
	m := &View{nodeID: nodeID, incarnation: incarnation}
	m.excluded, m.exclude = context.WithCancelCause(context.Background())
	m.take(initial, true)
	return m
}

// List returns the members as this node knows them. The result is immutable.
func (m *View) List() *placementpb.NodeList { return m.known.Load() }

// Known returns the nodes of List.
func (m *View) Known() []*placementpb.Node { return m.List().GetNodes() }

// ifChanged returns List, or nil while the members are the founders.
func (m *View) ifChanged() *placementpb.NodeList {
	if l := m.List(); l.Generation() > 0 {
		return l
	}
	return nil
}

// Excluded returns why this node may no longer take part in the cluster, or nil.
func (m *View) Excluded() error { return context.Cause(m.excluded) }

// WhenExcluded returns a context that ends when Excluded is no longer nil.
func (m *View) WhenExcluded() context.Context { return m.excluded }

// Exclude ends this node's part in the cluster. The first reason is kept.
func (m *View) Exclude(why error) {
	m.exclude(why)
	m.ending.Notify()
}

// Refused takes the cluster's word that it knows this node in another incarnation.
func (m *View) Refused() { m.Exclude(BootstrappedError{m.nodeID}) }

// Removed takes the cluster's word that this node was removed.
func (m *View) Removed() { m.Exclude(RemovedError{m.nodeID}) }

// Start starts the task that calls end once the node is excluded.
func (m *View) Start(g *background.Group, end func(why error)) {
	g.Go(func(t *background.Task) {
		if t.Wait(&m.ending, background.Forever) {
			end(m.Excluded())
		}
	})
}

// WasRemoved reports whether this node knows that it was removed from the cluster.
func (m *View) WasRemoved() bool { return errors.As(m.Excluded(), new(RemovedError)) }

// Alone reports whether this node is the only member. A standalone proxy never is.
func (m *View) Alone() bool {
	nodes := m.Known()
	return len(nodes) == 1 && nodes[0].NodeId == m.nodeID
}

// IsLearner reports whether this node is a learner.
func (m *View) IsLearner() bool { return m.List().Get(m.nodeID).GetRole().IsLearner() }

// Observe calls f with the members now and after each change. f must not block.
func (m *View) Observe(f func(*placementpb.NodeList)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.observers = append(m.observers, f)
	f(m.List())
}

// Set takes a list that is known to be current: that of a cut, or of the data directory at the
// start. It may be nil.
func (m *View) Set(l *placementpb.NodeList) { m.take(l, true) }

// Learn takes the members as another source knows them, if they are of a newer generation.
func (m *View) Learn(l *placementpb.NodeList) {
	if l.Generation() > m.List().Generation() && meta.CheckMembers(l) == "" {
		m.take(l, false)
	}
}

// take replaces the view. Registrations do not count as generations, so a list that is known
// to be current also replaces one of the same generation.
func (m *View) take(l *placementpb.NodeList, current bool) {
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
		m.Removed()
	case l.Generation() > 0 && self.Started() && !bytes.Equal(self.Incarnation, m.incarnation):
		m.Refused()
	}
	for _, f := range m.observers {
		f(l)
	}
}
