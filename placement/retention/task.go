// Package retention compacts by age (R15), which includes the periodic auto-compaction. It also has a server's copy
// of the floors, which are the compacted revisions of tenants. It must never pass a tenant's last change, or write
// while the cluster is idle.
package retention

import (
	"cmp"
	"errors"
	"maps"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// steps is how often a floor rises in one retention period. History thus lives up to a tenth longer.
	steps = 10
	// maxPause bounds how long the cluster's compacted revision lags behind the lowest floor.
	maxPause = 5 * time.Second
	// maxSpacing bounds the time between two attempts for a tenant with a range that does not answer.
	maxSpacing = time.Minute
	// maxPeriod bounds the time between two compactions by Window, as in etcd.
	maxPeriod = time.Hour
)

// Task compacts by age. On the sequencer's node, it raises the floors of the tenants that their retention has passed,
// and lets the cluster's compacted revision follow the lowest. With a Window, it is also the node's periodic
// auto-compaction (etcd/C5). It does nothing while there is neither a tenant nor a Window.
type Task struct {
	Floors *Floors
	// Tenants returns the tenants, and Revision the newest and the compacted revision, as the node knows them.
	Tenants  func() *placementpb.TenantSet
	Revision func() (newest, compacted int64)
	// Leads reports whether this node has the sequencer.
	Leads func() bool
	// Dates asks the sequencer for all its marks. The last one is the present.
	Dates func(*background.Task) (clock.Marks, error)
	// LastChanges is that of usage.Cluster.
	LastChanges func(*background.Task, []usage.Cutoff) ([]usage.Result, error)
	// Raise raises those of the floors that can rise.
	Raise func(*background.Task, []*placementpb.Floor) error
	// Window is the retention of the keys outside the tenants, or 0. Compact compacts those.
	Window  time.Duration
	Compact func(t *background.Task, revision int64) error
	Logger  *zap.Logger
}

// Start runs the task until the group stops.
func (r Task) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		s := &retentionState{Task: r, began: t.Now(), examined: map[uint64]attempt{}}
		var failing background.Episode
		for !t.Stopped() {
			tenants, pause := r.Tenants(), background.Forever
			if tenants.Len() == 0 && !r.Floors.outlastsTenants() && r.Window == 0 {
				s.ages = ages{}
			} else {
				var err error
				if pause, err = s.step(t, tenants); failing.Begins(err) && !t.Stopped() {
					r.Logger.Warn("failed to compact history by its age; retrying", zap.Error(err))
				}
			}
			t.Wait(&r.Floors.changed, pause)
		}
	})
}

// retentionState is what the task remembers. Its times count from began, on the monotonic clock.
type retentionState struct {
	Task
	began time.Time
	ages  ages
	// examined has the last attempt to raise each floor, by tenant id.
	examined map[uint64]attempt
	// windowDue is the earliest time of the next compaction by Window, and windowRevision the revision of the last.
	windowDue      time.Duration
	windowRevision int64
}

type attempt struct {
	time       time.Duration
	incomplete bool
}

// step notes the revision, compacts what is due, and returns the time until the next step.
func (s *retentionState) step(t *background.Task, tenants *placementpb.TenantSet) (pause time.Duration, _ error) {
	shortest := cmp.Or(s.Window, background.Forever)
	for _, tenant := range tenants.All() {
		shortest = min(shortest, retentionOf(tenant))
	}
	pause = min(maxPause, shortest/steps)
	s.fetchDates(t)
	newest, compacted := s.Revision()
	now, floors := t.Now().Sub(s.began), s.Floors.All()
	s.ages.observe(now, newest)
	err := s.compactByWindow(t, now, max(floors.Of(nil), compacted, 1))
	if !s.Leads() {
		return pause, err
	}
	maps.DeleteFunc(s.examined, func(id uint64, _ attempt) bool { return tenants.ByID(id) == nil })
	var due []usage.Cutoff
	byAge := map[time.Duration]usage.Cutoff{}
	for _, tenant := range tenants.All() {
		age := retentionOf(tenant)
		cutoff, known := byAge[age]
		if !known {
			cutoff = usage.Cutoff{Revision: s.ages.older(now, age), Enough: s.ages.older(now, age+age/steps)}
			byAge[age] = cutoff
		}
		if cutoff.Tenant = tenant; s.isDue(tenant, now) && cutoff.Revision > max(floors.Of(tenant), compacted, 1) {
			due = append(due, cutoff)
		}
	}
	return pause, cmp.Or(s.raise(t, now, due, floors.Lowest(tenants) > compacted), err)
}

func retentionOf(t *placementpb.Tenant) time.Duration {
	return time.Duration(t.RetentionSeconds) * time.Second
}

// fetchDates learns the ages of the revisions from before the task. If that fails, the next step asks again.
func (s *retentionState) fetchDates(t *background.Task) {
	if s.ages.dated != nil {
		return
	}
	if marks, err := s.Dates(t); err == nil {
		s.ages.dated, s.ages.datedAt, s.ages.undated = marks, t.Now().Sub(s.began), s.Floors.timeline.Load()
	}
}

// isDue reports whether a step of a tenant's retention has begun since the last attempt. Tenants with
// one retention are due together.
func (s *retentionState) isDue(t *placementpb.Tenant, now time.Duration) bool {
	last, ok := s.examined[t.Id]
	interval := retentionOf(t) / steps
	if last.incomplete {
		interval = min(interval, maxSpacing)
	}
	return !ok || now.Truncate(interval) > last.time
}

// raise compacts at the last change before each cut-off. follow says
// that the cluster's compacted revision is below all floors.
func (s *retentionState) raise(t *background.Task, now time.Duration, due []usage.Cutoff, follow bool) error {
	changes, err := s.LastChanges(t, due)
	if err != nil {
		return err
	}
	var floors []*placementpb.Floor
	for i, c := range changes {
		if c.LastChange > 0 {
			floors = append(floors, &placementpb.Floor{Tenant: due[i].Tenant.GetId(), Revision: c.LastChange})
		}
	}
	if len(floors) > 0 || follow {
		if err := s.Raise(t, floors); err != nil {
			return err
		}
	}
	for i, c := range changes {
		s.examined[due[i].Tenant.GetId()] = attempt{now, c.Incomplete}
	}
	return nil
}

// compactByWindow compacts once in a period, at the revision of one Window ago. It is no error if another node was first.
func (s *retentionState) compactByWindow(t *background.Task, now time.Duration, compacted int64) error {
	if s.Window == 0 || now < s.windowDue {
		return nil
	}
	revision, period := s.ages.older(now, s.Window), min(s.Window, maxPeriod)
	if revision <= max(s.windowRevision, 1) {
		return nil
	}
	if revision > compacted {
		if err := s.Compact(t, revision); err != nil && !errors.Is(err, mvcc.ErrCompacted) {
			return err
		}
	}
	if s.ages.observed(now, s.Window) == 0 {
		period /= steps // The ages from before the start are catching up.
	}
	s.windowDue, s.windowRevision = now+period, revision
	return nil
}
