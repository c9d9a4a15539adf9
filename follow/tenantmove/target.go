package tenantmove

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// tenantCopy is a tenant as a session's target (R19). It has the source's live keys, keeps its own users, and gives
// way to its neighbours.
type tenantCopy struct {
	session *follow.Session
	// record is as of the takeover.
	record *adminpb.FollowRecord
	move   *move
	keys   *tenantWriter

	mu sync.Mutex
	// last has seen the stream's changes from the revision from on, and all of those up to through.
	last          tenancy.CutoverTracker
	from, through int64
	// earlier is the source's cutover at the checkpoint with which the session began, or at its load. It may be nil.
	earlier *placementpb.Cutover
}

func (g *move) newCopy(s *follow.Session, _ *ingest.Writer) (follow.Target, follow.Copy) {
	failed := func(err error) { s.End(fmt.Errorf("copy into the tenant: %w", err)) }
	c := &tenantCopy{session: s, record: follow.RecordOf(s.Taken()), move: g, keys: g.newWriter(s.Cluster, s.Taken(), failed)}
	if recorded := new(placementpb.Cutover); proto.Unmarshal(c.record.LastChange, recorded) == nil {
		c.earlier = recorded
	}
	return c, c.keys
}

func (c *tenantCopy) LoadCopy(t *background.Task) (witnessed bool, err error) {
	source, _ := c.session.Source()
	if err := c.keys.Open(t, source); err != nil {
		return false, err
	}
	c.session.Every(t, follow.ReportInterval, func(t *background.Task) { _ = c.keys.Trim(t) }) // The next round tries again.
	if witnessed, err = c.session.Prepare(t, c.loadSnapshot); err != nil {
		return false, err
	}
	return c.session.ReplayBacklog(t, witnessed, c.replay)
}

// loadSnapshot opens the stream first, so the load may take any time, which it may need beside busy neighbours. A load
// sees only the newest version of each key, so a source that has shown another history must first match the whole checkpoint.
func (c *tenantCopy) loadSnapshot(t *background.Task) error {
	endTurn, err := c.awaitLoadTurn(t)
	if err != nil {
		return err
	}
	defer endTurn()
	if err := c.session.HoldForLoad(t); err != nil {
		return err
	}
	if copied, _ := c.keys.Checkpoint(); copied > 0 && c.record.Diverged {
		// The load itself rejects a snapshot that is compacted past the checkpoint.
		if err := c.session.CheckWholeCopy(t); err != nil && !errors.Is(err, mvcc.ErrCompacted) {
			return err
		}
	}
	from, err := c.session.WatchAhead(t)
	if err != nil {
		return err
	}
	return c.session.LoadWith(t, func(snapshot *load.Snapshot, opts load.Options) error {
		switch {
		case snapshot.Revision < from: // Neither the snapshot nor the stream has the changes between them.
			return fmt.Errorf("the source has sent a snapshot of revision %d after it had reached %d", snapshot.Revision, from)
		case len(snapshot.Auth.State.GetTenants()) > 0:
			return ErrShared
		}
		snapshot.Auth = load.SnapshotAuth{}
		if err := c.session.BeginWriting(t); err != nil {
			return err
		}
		last, err := c.keys.Load(t, snapshot, opts, c.session.Taken().Mode != modeLoading)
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
	endTurn, err := c.awaitLoadTurn(t)
	if err != nil {
		return err
	}
	defer endTurn()
	return c.session.ReplaySnapshot(t, func(snapshot *load.Snapshot) error { return c.keys.SetLeases(t, snapshot.Leases) })
}

// Apply also notes the source's last change, for the cutover.
func (c *tenantCopy) Apply(t *background.Task, witnessed bool) error {
	from := c.keys.Revision()
	c.mu.Lock()
	c.from = from
	c.mu.Unlock()
	if err := c.session.GoLive(t, from, checkFloors); err != nil {
		return err
	}
	return c.session.ApplyStream(t, from, witnessed, c.note, func(batch standby.SourceChanges, arrived time.Time) error {
		err := c.session.Commit(t, batch.Events, batch.Through)
		if err == nil {
			c.gather(t, arrived)
		}
		return err
	})
}

// checkFloors is the follow.Compactor of a tenant, which leaves that work to tenantWriter.Trim. Floors show that the source has got tenants.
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
		if !c.session.Pause(t, loadTurnPoll) {
			return nil, follow.ErrEnded
		}
	}
}

func (c *tenantCopy) holdsRequests() bool {
	return c.session.Cluster.State().GetMode() == modePromoting
}

// Pacer gives way to the neighbours, unless requests are held.
func (c *tenantCopy) Pacer(t *background.Task) (rest func()) {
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
		if c.holdsRequests() || !c.session.Pause(t, min((i+1)*follow.BatchInterval-t.Now().Sub(since), follow.BatchInterval)) {
			return
		}
	}
}

// note shows the stream's changes to the tracker.
func (c *tenantCopy) note(changes standby.SourceChanges) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.through = max(c.through, changes.Through)
	for _, e := range changes.Events {
		c.last.Note(e.Kv.ModRevision, e.Kv.Key)
	}
}

// SourceDates returns none. A tenant's bump raises the revision of the whole cluster, whose own later bumps cover that
// only if it counts from a date in this cluster's life.
func (*tenantCopy) SourceDates(*background.Task) (clock.Marks, error) { return nil, nil }

// AddToReport records the checkpoint, and the source's last change if that precedes it. The next session's stream
// begins at the checkpoint, and so has any other.
func (c *tenantCopy) AddToReport(d *follow.Draft) {
	d.State.Copied, d.State.CopiedAt = c.keys.Checkpoint()
	c.mu.Lock()
	defer c.mu.Unlock()
	at := c.earlier
	if c.from != 0 && c.from < d.State.Copied {
		at = c.cutoverAt(d.State.Copied)
	}
	d.Record.LastChange = nil
	if at.GetLast() == d.State.Copied && at.GetFirst() < at.GetLast() {
		d.Record.LastChange, _ = proto.Marshal(at) // It has only numbers and bytes.
	}
}

// cutoverAt returns the source's cutover at a revision that the stream has reached. The caller holds mu.
func (c *tenantCopy) cutoverAt(revision int64) *placementpb.Cutover {
	// Revision 1 has no change.
	return c.last.Continue(c.earlier, c.from, revision, c.through >= c.from || c.from == follow.EmptyRevision)
}

func (c *tenantCopy) ExplainHalt(d *follow.Draft, cause error) { c.move.explainHalt(d, cause) }

// explainHalt records whether forwarding goes on, and what the operator can do.
func (g *move) explainHalt(d *follow.Draft, cause error) {
	advice := "the source remains the only writer: repeat `hawser tenant follow`, or run `hawser tenant abandon`"
	switch {
	case g.tenant().GetImport() == nil:
		advice = "a standby has opened the tenant meanwhile: run `hawser tenant abandon`, which then deletes no key"
	case errors.Is(cause, ErrShared):
		d.Record.Shared, advice = true, "nothing is forwarded: run `hawser tenant abandon`"
	case !errors.Is(cause, errUnfit) || d.Record.Diverged:
		d.Record.Diverged, advice = true, "nothing is forwarded, and "+adviceAfterLoss(d.State, "`follow` or `abandon`")
	case d.State.Forward && !d.Record.Shared:
		advice = "requests are still forwarded, and " + advice
	}
	d.Record.Halted = follow.Storable(cause.Error()) + "; " + advice
}

// Promote also requires that the source has no tenants, and records the cutover.
func (c *tenantCopy) Promote(t *background.Task, a *follow.Attempt) error {
	if a.Step == stepComparing {
		source, identity := c.session.Source()
		if err := checkUnshared(t, c.session.Config, source, identity); err != nil {
			return err
		}
		if err := a.Compare(t); err != nil {
			return err
		}
	}
	if err := a.Fence(t); err != nil {
		return err
	}
	if err := a.Confirm(t); err != nil {
		return err
	}
	var cutover *placementpb.Cutover
	if c.move.tenant().GetSourceRevisions() {
		c.mu.Lock()
		cutover = c.cutoverAt(a.Final())
		c.mu.Unlock()
	}
	return a.Commit(t, func(d *follow.Draft) {
		d.State.Cutover = cutover
		d.Record.LastChange = nil
	})
}
