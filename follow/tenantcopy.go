package follow

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// tenantCopy is a tenant as a session's target (R19). It has the source's live keys, keeps its own users, and gives
// way to its neighbours.
type tenantCopy struct {
	*session
	move *move
	keys *tenantWriter

	mu sync.Mutex
	// last has seen the stream's changes from the revision from on, and all of those up to through.
	last          tenancy.CutoverTracker
	from, through int64
	// earlier is the source's cutover at the checkpoint with which the session began, or at its load. It may be nil.
	earlier *placementpb.Cutover
}

func (g *move) newCopy(s *session, _ *ingest.Writer) target {
	failed := func(err error) { s.end(fmt.Errorf("copy into the tenant: %w", err)) }
	c := &tenantCopy{session: s, move: g, keys: g.newWriter(s.Cluster, s.first.State, failed)}
	s.writer, s.read = c.keys, c.keys.Range
	if recorded := new(placementpb.Cutover); proto.Unmarshal(s.record.LastChange, recorded) == nil {
		c.earlier = recorded
	}
	return c
}

func (c *tenantCopy) load(t *background.Task) (witnessed bool, err error) {
	if err := c.keys.Open(t, c.source); err != nil {
		return false, err
	}
	c.every(t, reportInterval, func(t *background.Task) { _ = c.keys.Trim(t) }) // The next round tries again.
	if witnessed, err = c.prepare(t, c.loadSnapshot); err != nil {
		return false, err
	}
	if c.stream != nil { // A load has spooled the backlog, which then costs the source nothing.
		c.watchedBacklog = math.MaxInt64 / 2
		return witnessed, nil
	}
	return c.replayBacklog(t, witnessed, c.replay)
}

// loadSnapshot opens the stream first, so the load may take any time, which it may need beside busy neighbours. A load
// sees only the newest version of each key, so a source that has shown another history must first match the whole checkpoint.
func (c *tenantCopy) loadSnapshot(t *background.Task) error {
	endTurn, err := c.awaitLoadTurn(t)
	if err != nil {
		return err
	}
	defer endTurn()
	if err := c.holdForLoad(t); err != nil {
		return err
	}
	if copied, _ := c.keys.Checkpoint(); copied > 0 && c.record.Diverged {
		// The load itself rejects a snapshot that is compacted past the checkpoint.
		if _, err := c.compareAll(t, anyPage); err != nil && !errors.Is(err, mvcc.ErrCompacted) {
			return otherHistory(err)
		}
	}
	from, err := c.watchAhead(t)
	if err != nil {
		return err
	}
	return c.loadWith(t, func(snapshot *load.Snapshot, opts load.Options) error {
		switch {
		case snapshot.Revision < from: // Neither the snapshot nor the stream has the changes between them.
			return fmt.Errorf("the source has sent a snapshot of revision %d after it had reached %d", snapshot.Revision, from)
		case len(snapshot.Auth.State.GetTenants()) > 0:
			return ErrShared
		}
		snapshot.Auth = load.SnapshotAuth{}
		if err := c.beginWriting(t); err != nil {
			return err
		}
		last, err := c.keys.Load(t, snapshot, opts, c.first.State.Mode != modeLoading)
		if err != nil {
			return fmt.Errorf("load the snapshot: %w", err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.earlier = last // A Hawser's revision rises without a change, so its stream may not have the last one.
		return nil
	})
}

// replay takes a backlog from a snapshot.
func (c *tenantCopy) replay(t *background.Task) error {
	c.showReplay(load.Progress{})
	endTurn, err := c.awaitLoadTurn(t)
	if err != nil {
		return err
	}
	defer endTurn()
	return c.replaySnapshot(t, func(snapshot *load.Snapshot) error { return c.keys.SetLeases(t, snapshot.Leases) })
}

// apply also notes the source's last change, for the cutover.
func (c *tenantCopy) apply(t *background.Task, witnessed bool) error {
	from := c.keys.Revision()
	c.mu.Lock()
	c.from = from
	c.mu.Unlock()
	if err := c.goLive(t, from, checkFloors); err != nil {
		return err
	}
	return c.applyStream(t, c.nextNoted, from, witnessed, func(batch standby.SourceChanges, arrived time.Time) error {
		err := c.commit(t, batch.Events, batch.Through)
		if err == nil {
			c.gather(t, arrived)
		}
		return err
	})
}

// checkFloors is the compactor of a tenant, which leaves that work to tenantWriter.Trim. Floors show that the source has got tenants.
func checkFloors(_ *background.Task, compacted, revision int64, floors placementpb.Floors) (int64, error) {
	for tenant := range floors {
		if tenant != 0 {
			return compacted, ErrShared
		}
	}
	return max(revision, compacted), nil
}

// awaitLoadTurn takes the turn for a download and its load, so that those of many tenants do not add up.
func (c *tenantCopy) awaitLoadTurn(t *background.Task) (end func(), _ error) {
	for {
		last, now := c.move.loading.Load(), t.Now()
		if (last == nil || now.Sub(*last).Abs() >= loadPatience) && c.move.loading.CompareAndSwap(last, &now) {
			return func() { c.move.loading.CompareAndSwap(&now, nil) }, nil
		}
		if !c.pause(t, leaderPoll) {
			return nil, errEnded
		}
	}
}

func (c *tenantCopy) holdsRequests() bool { return c.Cluster.State().GetMode() == modePromoting }

// pacer gives way to the neighbours, unless requests are held.
func (c *tenantCopy) pacer(t *background.Task) (rest func()) {
	pacer := c.move.Pacer(t)
	return func() {
		if !c.holdsRequests() {
			pacer.Rest()
		}
	}
}

// gather keeps batches several times as far apart as a cluster's. No client waits for the copy unless requests are
// held, and the batches of many tenants add up.
func (c *tenantCopy) gather(t *background.Task, since time.Time) {
	for i := range time.Duration(4) {
		if c.holdsRequests() || !c.pause(t, min((i+1)*batchInterval-t.Now().Sub(since), batchInterval)) {
			return
		}
	}
}

// nextNoted is the stream's Next, which also shows all changes to the tracker.
func (c *tenantCopy) nextNoted(t *background.Task, timeout time.Duration) (standby.SourceChanges, error) {
	changes, err := c.stream.Next(t, timeout)
	if err != nil {
		return changes, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.through = max(c.through, changes.Through)
	for _, e := range changes.Events {
		c.last.Note(e.Kv.ModRevision, e.Kv.Key)
	}
	return changes, nil
}

// sourceDates returns none. A tenant's bump raises the revision of the whole cluster, whose own later bumps cover that
// only if it counts from a date in this cluster's life.
func (*tenantCopy) sourceDates(*background.Task) (clock.Marks, error) { return nil, nil }

// fillReport also records the checkpoint, and the source's last change if that precedes it. The next session's stream
// begins at the checkpoint, and so has any other.
func (c *tenantCopy) fillReport(t *background.Task, d *draft) {
	c.session.fillReport(t, d)
	d.state.Copied, d.state.CopiedAt = c.keys.Checkpoint()
	c.mu.Lock()
	defer c.mu.Unlock()
	at := c.earlier
	if c.from != 0 && c.from < d.state.Copied {
		at = c.cutoverAt(d.state.Copied)
	}
	d.record.LastChange = nil
	if at.GetLast() == d.state.Copied && at.GetFirst() < at.GetLast() {
		d.record.LastChange, _ = proto.Marshal(at) // It has only numbers and bytes.
	}
}

// cutoverAt returns the source's cutover at a revision that the stream has reached. The caller holds mu.
func (c *tenantCopy) cutoverAt(revision int64) *placementpb.Cutover {
	// Revision 1 has no change.
	return c.last.Continue(c.earlier, c.from, revision, c.through >= c.from || c.from == emptyRevision)
}

func (c *tenantCopy) explainHalt(d *draft, cause error) { c.move.explainHalt(d, cause) }

// explainHalt records whether forwarding goes on, and what the operator can do.
func (g *move) explainHalt(d *draft, cause error) {
	advice := "the source remains the only writer: repeat `hawser tenant follow`, or run `hawser tenant abandon`"
	switch {
	case g.tenant().GetImport() == nil:
		advice = "a standby has opened the tenant meanwhile: run `hawser tenant abandon`, which then deletes no key"
	case errors.Is(cause, ErrShared):
		d.record.Shared, advice = true, "nothing is forwarded: run `hawser tenant abandon`"
	case !errors.Is(cause, errUnfit) || d.record.Diverged:
		d.record.Diverged, advice = true, "nothing is forwarded, and "+adviceAfterLoss(d.state, "`follow` or `abandon`")
	case d.state.Forward && !d.record.Shared:
		advice = "requests are still forwarded, and " + advice
	}
	d.record.Halted = storable(cause.Error()) + "; " + advice
}

// promote also requires that the source has no tenants, and records the cutover.
func (c *tenantCopy) promote(t *background.Task, a *attempt) error {
	if a.Step == stepComparing {
		if err := checkUnshared(t, c.Config, c.source, c.identity); err != nil {
			return err
		}
		if err := a.compare(t, anyPage); err != nil {
			return err
		}
	}
	if err := a.fence(t); err != nil {
		return err
	}
	if err := a.confirm(t); err != nil {
		return err
	}
	if !c.move.tenant().GetSourceRevisions() {
		return a.commit(t, nil)
	}
	c.mu.Lock()
	at := c.cutoverAt(a.final)
	c.mu.Unlock()
	return a.commit(t, at)
}
