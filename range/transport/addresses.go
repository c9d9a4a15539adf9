package transport

import (
	"sync"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Addresses say on which node each replica of a group is: from the descriptors that
// this node has applied, or as it was heard from the replica itself, which a blank
// replica must answer before it has a descriptor. Safe for concurrent use.
type Addresses struct {
	// locate says where the replicas of a group are of which nothing, or not all, is known
	// here.
	locate func(group uint64) []*rangepb.Replica

	mu     sync.RWMutex
	groups map[uint64][]*rangepb.Replica
}

// maxHeard bounds what is kept of a group beside its descriptor.
const maxHeard = 16

// NewAddresses returns an empty directory, which asks locate (Config.Locate) for what it
// lacks.
func NewAddresses(locate func(group uint64) []*rangepb.Replica) *Addresses {
	return &Addresses{locate: locate, groups: make(map[uint64][]*rangepb.Replica)}
}

// Node returns the node of a replica, 0 if it is not known.
func (a *Addresses) Node(group, replica uint64) uint64 {
	if node := a.find(group, replica); node != 0 {
		return node
	}
	replicas := a.locate(group)
	if len(replicas) == 0 {
		return 0
	}
	a.Set(group, replicas)
	return a.find(group, replica)
}

func (a *Addresses) find(group, replica uint64) uint64 {
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, at := range a.groups[group] {
		if at.ReplicaId == replica {
			return at.NodeId
		}
	}
	return 0
}

// Set says where the replicas of a group are. Nothing else is known of the group then. Nobody may change the list.
func (a *Addresses) Set(group uint64, replicas []*rangepb.Replica) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.groups[group] = replicas
}

// Forget drops a group.
func (a *Addresses) Forget(group uint64) {
	a.mu.Lock()
	delete(a.groups, group)
	a.mu.Unlock()
}

// Heard notes that a replica spoke from a node. It reports false if that replica is on
// another node: ids of replicas are never used again, so the message is a lie.
func (a *Addresses) Heard(group, replica, node uint64) bool {
	if at := a.Node(group, replica); at != 0 {
		return at == node
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	list := a.groups[group]
	if len(list) < maxHeard {
		a.groups[group] = append(list[:len(list):len(list)], &rangepb.Replica{ReplicaId: replica, NodeId: node})
	}
	return true
}
