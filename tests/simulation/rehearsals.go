package simulation

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/mvcc"
)

// maxRehearsalPause is the longest time between two rehearsals from random nodes.
const maxRehearsalPause = 600 * time.Millisecond

// maxRehearsals is the number of plans from which on stragglers get no further rehearsals.
const maxRehearsals = 60

// rehearsals plans recoveries from the engines of running nodes, and checks their keys as those of a
// disaster. It copies no disk and builds no cluster, so a world can afford a hundred.
// A world without them has nil.
type rehearsals struct {
	w       *world
	planned []*recovered
	// resolved has what each replica had resolved at the last look, and rehearsed that of its last rehearsal.
	resolved, rehearsed map[logID]int64
}

func newRehearsals(w *world) *rehearsals {
	h := &rehearsals{w: w, resolved: map[logID]int64{}, rehearsed: map[logID]int64{}}
	w.repeat(maxRehearsalPause, h.fromRandomNodes)
	w.repeat(tickInterval/2, func() {
		for _, n := range w.remaining() {
			h.fromStraggler(n)
		}
	})
	return h
}

func (h *rehearsals) fromRandomNodes() {
	if h != nil {
		h.from(h.someOf(h.w.remaining()))
	}
}

// fromStraggler rehearses from a member one of whose replicas has stood still since the last look, although another
// is further. Whatever the cause, a recovery from that member has a gap to find.
func (h *rehearsals) fromStraggler(n *simNode) {
	if n.down || len(h.planned) >= maxRehearsals {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(n.core.Ranges.Readers.Spans())) {
		own, _ := n.core.Ranges.Readers.Resolved(id)
		replica := logID{n.disk, id}
		stands := h.resolved[replica] == own
		h.resolved[replica] = own
		if !stands || h.rehearsed[replica] == own {
			continue
		}
		all := slices.DeleteFunc(h.w.remaining(), func(other *simNode) bool { return other.down })
		noFurther := slices.DeleteFunc(slices.Clone(all), func(other *simNode) bool {
			resolved, _ := other.core.Ranges.Readers.Resolved(id)
			return other == n || resolved > own
		})
		if len(noFurther) < len(all)-1 {
			h.rehearsed[replica] = own
			h.w.sightings.count(recoveryFromStraggler, true)
			h.from([]*simNode{n})
			if len(noFurther) > 0 {
				h.from(append(noFurther, n))
			}
			return
		}
	}
}

// someOf draws a subset. Each size is as likely.
func (h *rehearsals) someOf(nodes []*simNode) (some []*simNode) {
	size := h.w.rng.IntN(len(nodes) + 1)
	for _, i := range h.w.rng.Perm(len(nodes))[:size] {
		some = append(some, nodes[i])
	}
	return some
}

// from rehearses with those of the nodes that run.
func (h *rehearsals) from(nodes []*simNode) {
	w := h.w
	nodes = slices.DeleteFunc(nodes, func(n *simNode) bool { return n.down })
	if len(nodes) == 0 || w.stats.Answered == 0 {
		return
	}
	r := &recovered{moment: w.tick(), watched: w.clients[0].lastRevision(), survivors: indexes(nodes), majority: w.isMajority(nodes)}
	switch err := r.rehearse(nodes); {
	case err == nil:
		h.planned = append(h.planned, r)
		w.sightings.count(rehearsalDropsChanges, r.dropped > 0)
		w.sightings.count(rehearsalLosesSpan, len(r.lost) > 0)
	case r.majority || risk.Refused(err) == nil && !lacksMetaReplica(err):
		w.failed(fmt.Errorf("the plan of a recovery from nodes %v: %w", r.survivors, err))
	}
}

// rehearse reads the keys that a recovery, or a snapshot without a quorum, would keep. It consents to lost
// writes only when asked, and fails if the plan proves less than it could.
func (r *recovered) rehearse(nodes []*simNode) error {
	var survivors []recovery.Survivor
	for _, n := range nodes {
		survivors = append(survivors, recovery.Survivor{Dir: n.copyName(), NodeID: n.id(), DB: n.core.DB})
	}
	ctx := context.Background()
	r.noteHoldings(nodes)
	consent := risk.Consent{AllowEmptySpans: !r.majority, AllowOldMeta: true, AllowExposedKeys: true}
	plan, err := recovery.NewPlan(ctx, survivors, recovery.Options{Consent: consent})
	for err == nil && r.answer(plan, &consent) {
		plan, err = recovery.NewPlan(ctx, survivors, recovery.Options{Consent: consent})
	}
	if err != nil {
		return err
	}
	if a := nodes[0].w.auditor; a != nil {
		if err := a.quiet.proofs.checkPlan(plan, nodes); err != nil {
			return err
		}
	}
	state, err := plan.State(ctx)
	if err != nil {
		return err
	}
	r.kept, r.proven, r.dropped, r.revision = plan.Revision, min(plan.Proven, plan.Revision), plan.Dropped, state.Revision+1
	nodes[0].w.sightings.count(rehearsalDropsBesideQuorum, plan.MetaCurrent && plan.Dropped > 0 && len(plan.Lost()) == 0)
	nodes[0].w.sightings.count(rehearsalDropsUnacknowledged, plan.Dropped > plan.LostChanges)
	r.lost, r.kvs = plan.Lost(), map[string]*mvccpb.KeyValue{}
	return state.Each(func(v *mvcc.Version) error {
		var kv mvccpb.KeyValue
		v.KeyValue(&kv)
		r.kvs[string(v.Key)] = proto.CloneOf(&kv)
		return nil
	})
}

// finish compares all plans with the history.
func (h *rehearsals) finish() error {
	if h == nil {
		return nil
	}
	for _, r := range h.planned {
		if err := r.check(h.w); err != nil {
			return r.wrong(err)
		}
	}
	return nil
}
