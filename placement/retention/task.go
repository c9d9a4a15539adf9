package retention

import (
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// steps is how often a floor rises in one retention period. History thus lives up to a tenth longer,
	// and as much again for the spacing of the samples.
	steps = 10
	// maxPause bounds how long the cluster's compacted revision lags behind the lowest floor.
	maxPause = 5 * time.Second
)

// Task raises the floors that their retention has passed, and lets the cluster's compacted revision
// follow the lowest. Every member keeps the times of revisions, in memory, and the sequencer's acts.
// It does nothing while there are no tenants.
type Task struct {
	Floors *Copy
	// Tenants returns the tenants, and Revision the newest and the compacted revision, as the node knows them.
	Tenants  func() *placementpb.TenantSet
	Revision func() (newest, compacted int64)
	// Leads reports whether this node has the sequencer.
	Leads func() bool
	// Outside is the retention of the keys outside all tenants. 0: something else compacts them.
	Outside time.Duration
	// Raise asks the sequencer, and Timeout bounds the wait. mvcc.ErrCompacted means that nothing rose.
	Raise   func(floors []*placementpb.Floor, done func(error)) (cancel func())
	Timeout time.Duration
	Logger  *zap.Logger
}

// Start runs the task until the group stops.
func (r Task) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		var past timeline
		var failing background.Episode
		for !t.Stopped() {
			tenants, pause := r.Tenants(), background.Forever
			if tenants.Len() == 0 && !r.Floors.FloorRemains() {
				past = nil
			} else {
				var err error
				if pause, err = r.step(t, tenants, &past); failing.Begins(err) && !t.Stopped() {
					r.Logger.Warn("failed to compact tenants by their retention; retrying", zap.Error(err))
				}
			}
			t.Wait(&r.Floors.changed, pause)
		}
	})
}

// step notes the revision, compacts what is due, and returns the time until the next step.
func (r Task) step(t *background.Task, tenants *placementpb.TenantSet, past *timeline) (pause time.Duration, _ error) {
	newest, compacted := r.Revision()
	now, floors := t.Now(), r.Floors.All()
	past.add(now, newest)
	pause = maxPause
	var due []*placementpb.Floor
	consider := func(tenant *placementpb.Tenant, retention time.Duration) {
		pause = min(pause, retention/steps)
		if revision := past.at(now.Add(-retention).Truncate(retention / steps)); revision > max(floors.Of(tenant), compacted, 1) {
			due = append(due, &placementpb.Floor{Tenant: tenant.GetId(), Revision: revision})
		}
	}
	for _, tenant := range tenants.All() {
		consider(tenant, time.Duration(tenant.RetentionSeconds)*time.Second)
	}
	if r.Outside > 0 && tenants.Len() > 0 {
		consider(nil, r.Outside)
	}
	if !r.Leads() || len(due) == 0 && floors.Lowest(tenants) <= compacted {
		return pause, nil
	}
	err := background.AwaitErr(t, r.Timeout, func(done func(error)) func() { return r.Raise(due, done) })
	if errors.Is(err, mvcc.ErrCompacted) {
		err = nil
	}
	return pause, err
}

// timeline is revisions that existed at some times, oldest first.
type timeline []sample

type sample struct {
	time     time.Time
	revision int64
}

// add notes a revision. It thins the samples to about a tenth of their age, so that a year takes a
// few hundred.
func (l *timeline) add(now time.Time, revision int64) {
	kept := (*l)[:0]
	for i, s := range *l {
		if len(kept) == 0 || i == len(*l)-1 || (*l)[i+1].time.Sub(kept[len(kept)-1].time) > now.Sub(s.time)/steps {
			kept = append(kept, s)
		}
	}
	if len(kept) == 0 || revision > kept[len(kept)-1].revision {
		kept = append(kept, sample{now, revision})
	}
	*l = kept
}

// at returns the newest revision that is known to have existed at a time, or 0.
func (l timeline) at(then time.Time) int64 {
	after := slices.IndexFunc(l, func(s sample) bool { return s.time.After(then) })
	if after < 0 {
		after = len(l)
	}
	if after == 0 {
		return 0
	}
	return l[after-1].revision
}
