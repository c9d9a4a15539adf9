package watch

import (
	"math"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// A step verifies about so many pairs of a group and a buffered event, and at most so many groups.
const verifiedPairs, verifiedGroups = 16 << 10, 64

// verifyGroups compares groups with a walk over the buffer, before a step dispatches. That covers
// the matcher, the search for a new group, shedding, and the heaps that wake blocked groups.
// If there are many groups, they take turns.
func (h *Hub) verifyGroups() {
	n := min(len(h.groups), verifiedGroups, verifiedPairs/(h.buffer.n+1))
	for i := range n {
		h.verifyGroup(h.groups[(h.view.version*uint64(n)+uint64(i))%uint64(len(h.groups))])
	}
}

func (h *Hub) verifyGroup(g *group) {
	complete := max(g.complete, h.view.complete(g.start, g.end))
	held := make(map[*event]bool, len(g.waiting))
	for _, e := range g.waiting {
		if e.revision <= complete || held[e] || !g.concerns(e) {
			invariants.Failf("watchers of [%q, %q), complete up to %d, wrongly hold the event of %q at %d (twice: %t)",
				g.start, g.end, complete, e.kv.Key, e.revision, held[e])
		}
		held[e] = true
	}
	for events := range h.buffer.between(max(complete, g.floor)+1, math.MaxInt64) {
		for _, e := range events {
			if g.concerns(e) && !held[e] {
				invariants.Failf("watchers of [%q, %q), complete up to %d, lack the buffered event of %q at %d", g.start, g.end, complete, e.kv.Key, e.revision)
			}
		}
	}
}

// verify checks that a run is the encoding of one event.
func (r run) verify(want *mvccpb.Event) {
	p := packed{n: 1, runs: []run{r}}
	if got, err := p.unpack(); err != nil || len(got) != 1 || !proto.Equal(got[0], want) {
		invariants.Failf("event %.500v is packed as %.500v (error %v)", want, got, err)
	}
}
