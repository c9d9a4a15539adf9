package retention

import (
	"cmp"
	"errors"
	"maps"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/tenancy/history"
	"github.com/hawser-kv/hawser/internal/timing/clusterclock"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// steps is how often a floor rises in one retention period. History thus lives up to a tenth longer,
	// and as much again for the spacing of the samples.
	steps = 10
	// maxPause bounds how long the cluster's compacted revision lags behind the lowest floor.
	maxPause = 5 * time.Second
	// maxSpacing bounds the time between two stored samples, and between two attempts for a tenant with
	// a range that does not answer.
	maxSpacing = time.Minute
	// maxPeriod bounds the time between two compactions by Window, as in etcd.
	maxPeriod = time.Hour
)

// Task raises the floors of the tenants that their retention has passed, and lets the cluster's compacted revision
// follow the lowest. Every member keeps the times of revisions in memory, and the sequencer's acts.
// It does nothing while there is neither a tenant nor a Window.
type Task struct {
	Floors *Copy
	// Tenants returns the tenants, and Revision the newest and the compacted revision, as the node knows them.
	Tenants  func() *placementpb.TenantSet
	Revision func() (newest, compacted int64)
	// Leads reports whether this node has the sequencer.
	Leads func() bool
	// Raise asks the sequencer, and Timeout bounds the wait. mvcc.ErrCompacted means that nothing rose.
	Raise   func(floors []*placementpb.Floor, done func(error)) (cancel func())
	Timeout time.Duration
	Logger  *zap.Logger

	// Date converts a time of this server to the date on which the cluster agrees. nil: the wall clock.
	Date func(time.Time) time.Time
	// Store sends a timeline to the sequencer.
	Store func(*placementpb.Timeline)
	// LastChanges is that of history.Cluster.
	LastChanges func(*background.Task, []history.Cutoff) ([]history.Change, error)
	// Window is that of periodic auto-compaction, or 0. Until the node has run for so long, the task
	// calls Compact in its place.
	Window  time.Duration
	Compact func(revision int64, done func(error)) (cancel func())
}

// Start runs the task until the group stops.
func (r Task) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		s := &state{Task: r, began: t.Now()}
		var failing background.Episode
		for !t.Stopped() {
			tenants, pause := r.Tenants(), background.Forever
			if tenants.Len() == 0 && !r.Floors.FloorRemains() && r.Window == 0 {
				s.seen = nil
			} else {
				var err error
				if pause, err = s.step(t, tenants); failing.Begins(err) && !t.Stopped() {
					r.Logger.Warn("failed to compact tenants by their retention; retrying", zap.Error(err))
				}
			}
			t.Wait(&r.Floors.changed, pause)
		}
	})
}

// state is what the task remembers. Its times count from began, on the monotonic clock.
type state struct {
	Task
	began time.Time
	// seen is what this node has observed itself.
	seen timeline
	// stored was resumed in the subscription of this number.
	stored       storedTimeline
	subscription uint64
	// examined has the last attempt to raise each floor, by tenant id.
	examined map[uint64]attempt
	// windowDue is the earliest time of the next compaction by Window.
	windowDue time.Duration
}

type attempt struct {
	time       time.Duration
	incomplete bool
}

// step notes the revision, compacts what is due, and returns the time until the next step.
func (s *state) step(t *background.Task, tenants *placementpb.TenantSet) (pause time.Duration, _ error) {
	newest, compacted := s.Revision()
	now, floors := t.Now().Sub(s.began), s.Floors.All()
	s.seen.add(now, newest)
	shortest, longest := cmp.Or(s.Window, background.Forever), s.Window
	for _, tenant := range tenants.All() {
		shortest, longest = min(shortest, retentionOf(tenant)), max(longest, retentionOf(tenant))
	}
	if pause = min(maxPause, shortest/steps); !s.Leads() {
		return pause, nil
	}
	var err error
	if longest > 0 {
		s.store(now, clusterclock.Convert(s.Date, t.Now()), newest, min(shortest/steps, maxSpacing), longest/2)
		err = s.compactByWindow(t, now, max(floors.Of(nil), compacted, 1))
	}
	maps.DeleteFunc(s.examined, func(id uint64, _ attempt) bool { return tenants.ByID(id) == nil })
	var due []history.Cutoff
	for _, tenant := range tenants.All() {
		age := retentionOf(tenant)
		if revision := s.at(now - age); s.isDue(tenant, now) && revision > max(floors.Of(tenant), compacted, 1) {
			due = append(due, history.Cutoff{Tenant: tenant, Revision: revision, Enough: s.at(now - age - age/steps)})
		}
	}
	return pause, cmp.Or(s.raise(t, now, due, floors.Lowest(tenants) > compacted), err)
}

func retentionOf(t *placementpb.Tenant) time.Duration {
	return time.Duration(t.RetentionSeconds) * time.Second
}

// store adds a sample to the meta group's timeline, if one is due.
func (s *state) store(now time.Duration, wall time.Time, newest int64, spacing, maxGap time.Duration) {
	if stored, subscription := s.Floors.timeline(); subscription != s.subscription {
		s.stored, s.subscription = resume(stored, now, wall, maxGap), subscription
	}
	if next := s.stored.add(now, wall, newest, spacing); next != nil && s.subscription != 0 {
		s.Store(next)
	}
}

// at returns the newest revision that is known to have existed at a time, or 0. The node's own
// observations come first, because they depend on no wall clock.
func (s *state) at(then time.Duration) int64 { return cmp.Or(s.seen.at(then), s.stored.at(then)) }

// isDue reports whether a step of a tenant's retention has begun since the last attempt. Tenants with
// one retention are due together.
func (s *state) isDue(t *placementpb.Tenant, now time.Duration) bool {
	last, ok := s.examined[t.Id]
	interval := retentionOf(t) / steps
	if last.incomplete {
		interval = min(interval, maxSpacing)
	}
	return !ok || now.Truncate(interval) > last.time
}

// raise compacts at the last change before each cut-off. follow says
// that the cluster's compacted revision is below all floors.
func (s *state) raise(t *background.Task, now time.Duration, due []history.Cutoff, follow bool) error {
	changes, err := s.LastChanges(t, due)
	if err != nil {
		return err
	}
	var floors []*placementpb.Floor
	for i, c := range changes {
		if c.Revision > 0 {
			floors = append(floors, &placementpb.Floor{Tenant: due[i].Tenant.GetId(), Revision: c.Revision})
		}
	}
	if len(floors) > 0 || follow {
		if err := s.await(t, func(done func(error)) func() { return s.Raise(floors, done) }); err != nil {
			return err
		}
	}
	if s.examined == nil {
		s.examined = map[uint64]attempt{}
	}
	for i, c := range changes {
		s.examined[due[i].Tenant.GetId()] = attempt{now, c.Incomplete}
	}
	return nil
}

// compactByWindow stands in for periodic auto-compaction, which knows only the time since the node's start.
func (s *state) compactByWindow(t *background.Task, now time.Duration, compacted int64) error {
	revision := s.stored.at(now - s.Window)
	if s.Window == 0 || s.seen.at(now-s.Window) != 0 || now < s.windowDue || revision <= compacted {
		return nil
	}
	err := s.await(t, func(done func(error)) func() { return s.Compact(revision, done) })
	if err == nil {
		s.windowDue = now + min(s.Window, maxPeriod)
	}
	return err
}

// await waits for a compaction. It is no error if another was first.
func (s *state) await(t *background.Task, start func(done func(error)) (cancel func())) error {
	if err := background.AwaitErr(t, s.Timeout, start); !errors.Is(err, mvcc.ErrCompacted) {
		return err
	}
	return nil
}
