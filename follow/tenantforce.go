package follow

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/wire"
)

// This file has what an operator can do with a tenant whose source is lost (R19).

var errTenantSourceAnswers = errkind.Refuse("the source still answers, so both would accept writes; promote without --force, or stop the source first")

// sighting is what a probe has seen of the source.
type sighting struct {
	// revision is 0 if the source has not told it.
	revision int64
	// replaced is set if it is another cluster, or behind the checkpoint.
	replaced bool
}

// probe returns an error unless the source answers, has reached the checkpoint, and shows no restore.
func (g tenantRules) probe(t *background.Task, state *placementpb.FollowState) (sighting, error) {
	record := RecordOf(state)
	source, id, err := g.cfg.connect(t, record.Source)
	if err != nil {
		return sighting{}, err
	}
	defer source.Close()
	revision, err := source.Revision(t)
	switch {
	case id.ClusterID != record.SourceClusterId:
		return sighting{revision: revision, replaced: true}, fmt.Errorf("the source is now cluster %x and was %x", id.ClusterID, record.SourceClusterId)
	case err != nil:
		return sighting{}, err
	case revision < state.Copied:
		return sighting{revision: revision, replaced: true}, restored(revision, state.Copied)
	}
	marks, err := sourceMarks(t, source, id)
	if marks.restoredSince(record.Marks) {
		err = errRestored
	}
	return sighting{revision: revision}, err
}

// forcedCeiling returns the revision above which a tenant continues after a forced promotion, and the highest one that
// its source is known to have reached.
func (g tenantRules) forcedCeiling(t *background.Task, state *placementpb.FollowState, givenBump int64) (ceiling, known int64) {
	record := RecordOf(state)
	known = max(record.Report.SourceRevision, state.Copied)
	if givenBump != 0 {
		return known + givenBump, known
	}
	return forcedRevision(record, known, g.cfg.date(t)), known
}

// force opens the tenant with the keys of its checkpoint or, with consent, with its newest keys if that is
// compacted. It can be repeated after an interruption.
func (g tenantRules) force(t *background.Task, r *adminpb.PromoteRequest) (*adminpb.FollowStatus, error) {
	current, err := g.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	tenant := g.tenant()
	closed := tenant.GetImport() != nil
	switch record := RecordOf(current.State); {
	case !current.State.ReadOnly() && record.Promotion.GetStep() == stepDone && !closed:
		return g.Status(t)
	case !current.State.ReadOnly() || !closed:
		return nil, errNoMove
	case current.State.Copied == 0:
		return nil, errkind.Refuse("the tenant has no complete copy, because its first load has not finished")
	case record.Shared:
		return nil, errkind.Refuse("%v", ErrShared)
	}
	if ceiling, _ := g.forcedCeiling(t, current.State, r.BumpRevision); ceiling > wire.MaxImportNumber {
		return nil, errkind.Invalid("a tenant's promotion cannot raise the cluster's revision above %d", int64(wire.MaxImportNumber))
	}
	torn := risk.Check(risk.New(risk.KeepNewest, r.KeepNewest, "a compaction has removed the copy of the source's revision %d, "+
		"so the tenant may have parts of later revisions; let the move continue if the source can return", current.State.Copied))
	if kept, err := g.KeepsCheckpoint(t, tenant, current.State); err != nil {
		return nil, fmt.Errorf("read the tenant's checkpoint: %w", err)
	} else if !kept && torn != nil {
		return nil, torn
	}
	if current, err = g.haltIfSourceIsLost(t, current.State); err != nil {
		return nil, err
	}
	if _, current, err = g.cfg.Cluster.TakeOver(t, current.State); err != nil {
		return nil, err
	}
	taken := current.State
	ceiling, known := g.forcedCeiling(t, taken, r.BumpRevision)
	exact, err := g.newWriter(g.cfg.Cluster, taken, func(error) {}).Settle(t, ceiling)
	if err != nil {
		return nil, fmt.Errorf("return the tenant to its checkpoint: %w", err)
	}
	if !exact && torn != nil {
		return nil, errkind.Refuse("a compaction has just removed the tenant's checkpoint; repeat the command")
	}
	return g.update(t, func(d *draft) error {
		if d.state.Writer != taken.Writer {
			return errkind.Refuse("another command has changed the move; see `hawser tenant status`")
		}
		d.record.Promotion = &adminpb.FollowPromotion{
			Attempt: d.record.Promotion.GetAttempt() + 1, Step: stepDone, Forced: true, Revision: taken.Copied, EndedUnixMs: g.cfg.date(t).UnixMilli(),
			SourceClusterId: d.record.SourceClusterId, SourceRevision: known, CompleteUnixMs: d.record.Report.CompleteUnixMs,
		}
		if !exact {
			d.record.Promotion.Error = "a compaction had removed the checkpoint, so the tenant may have parts of later revisions"
		}
		d.bump = ceiling - known
		d.record.Halted = ""
		d.leave(modeNone)
		g.cfg.Logger.Warn("promoting the tenant by force; later writes at the source are lost", zap.Int64("revision", taken.Copied))
		return nil
	})
}

// haltIfSourceIsLost ends following and forwarding. As for a cluster, both this node and the follower task must find
// the source silent, unless it is another cluster or behind the checkpoint.
func (g tenantRules) haltIfSourceIsLost(t *background.Task, state *placementpb.FollowState) (*placementpb.FollowResult, error) {
	asked := g.cfg.date(t)
	seen, err := g.probe(t, state)
	if err == nil || errors.Is(err, ErrDenied) || errors.Is(err, errRestored) {
		return nil, errTenantSourceAnswers
	}
	tooEarly := errkind.Refuse("the follower task has not reported that the source is silent; try again in a few seconds")
	for left := t.Countdown(goneTimeout); ; {
		after, err := update(t, g.cfg.Cluster, func(d *draft) error {
			if d.state.Mode == modeNone || d.record.FenceBase != RecordOf(state).FenceBase {
				return errNoMove
			}
			if r := d.record.Report; active(d.state.Mode) && !seen.replaced && r.UnixMs-r.HeardUnixMs < goneAfter.Milliseconds() {
				return tooEarly
			}
			d.failPromotion("a forced promotion has replaced it", g.cfg.date(t))
			d.raiseBumpBasis(clock.Mark{UnixMs: asked.UnixMilli(), Revision: seen.revision})
			d.halt()
			d.record.Diverged = true
			d.record.Halted = "a forced promotion has begun; unless it still runs, repeat `hawser tenant promote --force`"
			return nil
		})
		if !errors.Is(err, tooEarly) || left() <= 0 || !t.Sleep(revisionPoll) {
			return after, err
		}
	}
}
