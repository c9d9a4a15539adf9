package follow

import (
	"cmp"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/wire"
)

// This file has what an operator can do with a tenant whose source is lost (R19).

// defaultTenantBump is far below DefaultBump. The whole cluster jumps by it, and a later restore must still pass that.
const defaultTenantBump = 10_000_000

var errTenantSourceAnswers = refuse("the source still answers, so both would accept writes; promote without --force, or stop the source first")

// probe returns an error unless the source answers, has reached the checkpoint, and shows no restore. replaced is set if
// it is another cluster, or behind.
func (g tenantRules) probe(t *background.Task, state *placementpb.FollowState) (replaced bool, _ error) {
	record := RecordOf(state)
	source, id, err := g.cfg.connect(t, record.Source)
	if err != nil {
		return false, err
	}
	defer source.Close()
	if id.ClusterID != record.SourceClusterId {
		return true, fmt.Errorf("the source is now cluster %x and was %x", id.ClusterID, record.SourceClusterId)
	}
	revision, err := source.Revision(t)
	if err == nil && revision < state.Copied {
		return true, restored(revision, state.Copied)
	}
	if err != nil {
		return false, err
	}
	marks, err := sourceMarks(t, source, id)
	if marks.restoredSince(record.Marks) {
		return false, errRestored
	}
	return false, err
}

// force opens the tenant with the keys of its checkpoint or, with consent, with its newest keys if that is
// compacted. It can be repeated after an interruption.
func (g tenantRules) force(t *background.Task, r *adminpb.PromoteRequest) (*adminpb.FollowStatus, error) {
	current, err := g.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	tenant := g.tenant()
	bump, closed := cmp.Or(r.BumpRevision, defaultTenantBump), tenant.GetImport() != nil
	switch record := RecordOf(current.State); {
	case !current.State.ReadOnly() && record.Promotion.GetStep() == stepDone && !closed:
		return g.Status(t)
	case !current.State.ReadOnly() || !closed:
		return nil, errNoMove
	case current.State.Copied == 0:
		return nil, refuse("the tenant has no complete copy, because its first load has not finished")
	case record.Shared:
		return nil, refuse("%v", ErrShared)
	case max(record.Report.SourceRevision, current.State.Copied)+bump > wire.MaxImportNumber:
		return nil, invalid("a tenant's promotion cannot raise the cluster's revision above %d", int64(wire.MaxImportNumber))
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
	known := max(RecordOf(taken).Report.SourceRevision, taken.Copied)
	exact, err := g.newWriter(g.cfg.Cluster, taken, func(error) {}).Settle(t, known+bump)
	if err != nil {
		return nil, fmt.Errorf("return the tenant to its checkpoint: %w", err)
	}
	if !exact && torn != nil {
		return nil, refuse("a compaction has just removed the tenant's checkpoint; repeat the command")
	}
	return g.update(t, func(d *draft) error {
		if d.state.Writer != taken.Writer {
			return refuse("another command has changed the move; see `hawser tenant status`")
		}
		d.record.Promotion = &adminpb.FollowPromotion{
			Attempt: d.record.Promotion.GetAttempt() + 1, Step: stepDone, Forced: true, Revision: taken.Copied, EndedUnixMs: g.cfg.date(t).UnixMilli(),
			SourceClusterId: d.record.SourceClusterId, SourceRevision: known, CompleteUnixMs: d.record.Report.CompleteUnixMs,
		}
		if !exact {
			d.record.Promotion.Error = "a compaction had removed the checkpoint, so the tenant may have parts of later revisions"
		}
		d.bump, d.record.Halted = bump, ""
		d.leave(modeNone)
		g.cfg.Logger.Warn("promoting the tenant by force; later writes at the source are lost", zap.Int64("revision", taken.Copied))
		return nil
	})
}

// haltIfSourceIsLost ends following and forwarding. As for a cluster, both this node and the follower task must find
// the source silent, unless it is another cluster or behind the checkpoint.
func (g tenantRules) haltIfSourceIsLost(t *background.Task, state *placementpb.FollowState) (*placementpb.FollowResult, error) {
	replaced, err := g.probe(t, state)
	if err == nil || errors.Is(err, ErrDenied) || errors.Is(err, errRestored) {
		return nil, errTenantSourceAnswers
	}
	tooEarly := refuse("the follower task has not reported that the source is silent; try again in a few seconds")
	for left := t.Countdown(goneTimeout); ; {
		after, err := update(t, g.cfg.Cluster, func(d *draft) error {
			if d.state.Mode == modeNone || d.record.FenceBase != RecordOf(state).FenceBase {
				return errNoMove
			}
			if r := d.record.Report; active(d.state.Mode) && !replaced && r.UnixMs-r.HeardUnixMs < goneAfter.Milliseconds() {
				return tooEarly
			}
			d.failPromotion("a forced promotion has replaced it", g.cfg.date(t))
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
