package follow

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/internal/tenantcopy"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/tenancy/cutover"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// tenantCopy has the source's live keys. It keeps its own users, and gives way to its neighbours.
type tenantCopy struct {
	*tenantcopy.Copy
	target *tenantTarget
	s      *session
	// spooledFrom is the first revision of the watch that precedes a load. It belongs to the session's first task.
	spooledFrom int64

	mu sync.Mutex
	// last has seen the stream's changes from the revision from on, and all of those up to through.
	last          cutover.Tracker
	from, through int64
	// earlier is the source's cutover at the checkpoint with which the session began, or at its load. It may be nil.
	earlier *placementpb.Cutover
}

func (g *tenantTarget) newCopy(s *session, _ *ingest.Writer) localCopy {
	failed := func(err error) { s.end(fmt.Errorf("copy into the tenant: %w", err)) }
	c := &tenantCopy{Copy: tenantcopy.New(g.Node, s.Cluster, g.state, s.first.State, failed), target: g, s: s}
	if recorded := new(placementpb.Cutover); proto.Unmarshal(s.record.LastChange, recorded) == nil {
		c.earlier = recorded
	}
	return c
}

func (c *tenantCopy) open(t *background.Task) error { return c.Open(t, c.s.source) }

func (c *tenantCopy) checkSource(t *background.Task) error {
	return checkUnshared(t, c.s.Config, c.s.source, c.s.identity)
}

// checkShown has nothing to add, because Range returns the mod revisions that the tenant is shown.
func (*tenantCopy) checkShown(_, _ []*mvccpb.KeyValue) error { return nil }

// beforeLoad lets the load take any time, which it may need beside busy neighbours. A load sees only the newest version
// of each key, so a source that has shown another history must first match the whole checkpoint.
func (c *tenantCopy) beforeLoad(t *background.Task) (err error) {
	if copied, _ := c.Checkpoint(); copied > 0 && c.s.record.Diverged {
		// The load itself rejects a snapshot that is compacted past the checkpoint.
		if _, err := c.s.compareAll(t, false); err != nil && !errors.Is(err, mvcc.ErrCompacted) {
			return otherHistory(err)
		}
	}
	c.spooledFrom, err = c.s.watchAhead(t)
	return err
}

// takeSnapshot drops the source's users. It rejects a snapshot from before the watch, since neither has the changes between them.
func (c *tenantCopy) takeSnapshot(snapshot *load.Snapshot) error {
	if snapshot.Revision < c.spooledFrom {
		return fmt.Errorf("the source has sent a snapshot of revision %d after it had reached %d", snapshot.Revision, c.spooledFrom)
	}
	if len(snapshot.Auth.State.GetTenants()) > 0 {
		return ErrShared
	}
	snapshot.Auth = load.Auth{}
	return nil
}

// load also finds the source's last change. A Hawser's revision rises without one, so its stream may not have it.
func (c *tenantCopy) load(t *background.Task, snapshot *load.Snapshot, opts load.Options) error {
	var last cutover.Tracker
	noting := *snapshot
	noting.Versions = func(visit func(*mvcc.Version) error) error {
		last = cutover.Tracker{}
		return snapshot.Versions(func(v *mvcc.Version) error {
			last.Note(v.Revision, v.Key)
			return visit(v)
		})
	}
	how := tenantcopy.Circumstances{Unattended: c.s.first.State.Mode != modeLoading}
	if err := c.Load(t, &noting, opts, how); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.earlier = last.Cutover(max(snapshot.Compacted, emptyRevision), snapshot.Revision, true)
	return nil
}

func (*tenantCopy) storeAuth(*background.Task, load.Auth) (changed bool, _ error) { return false, nil }

func (*tenantCopy) authIsCurrent(*background.Task) (known, current bool, _ error) {
	return true, true, nil
}

// compact leaves that to reported, which does not wait for the source. Floors show that the source has got tenants.
func (c *tenantCopy) compact(t *background.Task, compacted int64) (int64, error) {
	revision, held, err := c.s.sourceCompacted(t, max(compacted, 0))
	if err != nil {
		return compacted, err
	}
	for tenant := range held.GetFloors() {
		if tenant != 0 {
			return compacted, ErrShared
		}
	}
	return max(min(revision, c.Revision()), compacted), nil
}

// awaitLoadTurn keeps the loads of many tenants from adding up.
func (c *tenantCopy) awaitLoadTurn(t *background.Task) (end func(), _ error) {
	for {
		if end, ok := c.target.BeginLoad(t.Now()); ok {
			return end, nil
		}
		if !c.s.pause(t, leaderPoll) {
			return nil, errEnded
		}
	}
}

func (c *tenantCopy) holdsRequests() bool { return c.s.Cluster.State().GetMode() == modePromoting }

func (c *tenantCopy) pacer(t *background.Task) (rest func()) {
	pacer := c.target.Pacer(t)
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
		if c.holdsRequests() || !c.s.pause(t, min((i+1)*batchInterval-t.Now().Sub(since), batchInterval)) {
			return
		}
	}
}

func (*tenantCopy) servesReads() bool { return false }

func (c *tenantCopy) saw(from int64, changes Changes) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.from, c.through = from, max(c.through, changes.Through)
	for _, e := range changes.Events {
		c.last.Note(e.Kv.ModRevision, e.Kv.Key)
	}
}

// report records the checkpoint, and the source's last change if that precedes it. The next session's stream begins
// at the checkpoint, and so has any other.
func (c *tenantCopy) report(d *draft) {
	d.state.Copied, d.state.CopiedAt = c.Checkpoint()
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

func (c *tenantCopy) reported(t *background.Task) {
	_ = c.Trim(t) // The next report tries again.
}

func (c *tenantCopy) halt(d *draft, cause error) { c.target.explainHalt(d, cause) }

// explainHalt records whether forwarding goes on, and what the operator can do.
func (g *tenantTarget) explainHalt(d *draft, cause error) {
	advice := "the source remains the only writer: repeat `hawser tenant follow`, or run `hawser tenant abandon`"
	switch {
	case g.tenant().GetImport() == nil:
		advice = "a standby has opened the tenant meanwhile: run `hawser tenant abandon`, which then deletes no key"
	case errors.Is(cause, ErrShared):
		d.record.Shared, advice = true, "nothing is forwarded: run `hawser tenant abandon`"
	case !isUnfit(cause) || d.record.Diverged:
		d.record.Diverged, advice = true, "nothing is forwarded, and "+adviceAfterLoss(d.state, "`follow` or `abandon`")
	case d.state.Forward && !d.record.Shared:
		advice = "requests are still forwarded, and " + advice
	}
	d.record.Halted = storable(cause.Error()) + "; " + advice
}

func (c *tenantCopy) promoted(d *draft, final int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.target.tenant().GetSourceRevisions() {
		d.state.Cutover = c.cutoverAt(final)
	}
	d.record.LastChange = nil
}
