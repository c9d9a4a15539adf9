package node

import (
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
)

// linkedNodes are the other nodes that Raft messages reach. Safe for concurrent use.
type linkedNodes struct {
	self uint64

	mu sync.Mutex
	// voters are the nodes that vote in the meta group.
	voters []uint64
	ids    map[uint64]struct{}
	// enough is closed when the linked voters cease to be a majority with this node, and replaced
	// when they become one again.
	enough chan struct{}
}

// newLinkedNodes returns those of a node in a cluster whose meta group is on voters. None is
// linked.
func newLinkedNodes(self uint64, voters []uint64) *linkedNodes {
	l := &linkedNodes{self: self, ids: make(map[uint64]struct{}), enough: make(chan struct{})}
	l.setVoters(voters)
	return l
}

// setVoters replaces the voters.
func (l *linkedNodes) setVoters(voters []uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.voters = voters
	l.countLocked()
}

// set notes that Raft messages reach a node, or do not any more.
func (l *linkedNodes) set(node uint64, up bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if up {
		l.ids[node] = struct{}{}
	} else {
		delete(l.ids, node)
	}
	l.countLocked()
}

// has reports whether Raft messages reach a node.
func (l *linkedNodes) has(node uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, ok := l.ids[node]
	return ok
}

func (l *linkedNodes) countLocked() {
	linked := 0
	for _, id := range l.voters {
		if _, ok := l.ids[id]; ok || id == l.self {
			linked++
		}
	}
	switch few, wereFew := linked <= len(l.voters)/2, background.Closed(l.enough); {
	case few && !wereFew:
		close(l.enough)
	case !few && wereFew:
		l.enough = make(chan struct{})
	}
}

// few reports whether no sequencer can lead, for want of a majority of the meta group.
func (l *linkedNodes) few() bool { return background.Closed(l.becomeFew()) }

// becomeFew returns a channel that is closed as soon as few is true.
func (l *linkedNodes) becomeFew() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.enough
}
