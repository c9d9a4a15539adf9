package tenantmove

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has what an operator can do with a tenant whose source is lost (R19).

var errTenantSourceAnswers = errkind.Refuse("the source still answers, so both would accept writes; promote without --force, or stop the source first")

// forcedCeiling returns the revision above which a tenant continues after a forced promotion, and the highest one that
// its source is known to have reached.
func (g tenantRules) forcedCeiling(t *background.Task, state *placementpb.FollowState, givenBump int64) (ceiling, known int64) {
	record := follow.RecordOf(state)
	known = max(record.Report.SourceRevision, state.Copied)
	if givenBump != 0 {
		return known + givenBump, known
	}
	return follow.ForcedRevision(record, known, g.date(t)), known
}

// force opens the tenant with the keys of its checkpoint or, with consent, with its newest keys if that is
// compacted. It can be repeated after an interruption.
func (g tenantRules) force(t *background.Task, r *adminpb.PromoteRequest) (*placementpb.FollowResult, error) {
	current, err := g.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	tenant := g.tenant()
	closed := tenant.GetImport() != nil
	switch record := follow.RecordOf(current.State); {
	case !current.State.ReadOnly() && record.Promotion.GetStep() == stepDone && !closed:
		return g.cfg.Cluster.Read(t)
	case !current.State.ReadOnly() || !closed:
		return nil, errNoMove
	case current.State.Copied == 0:
		return nil, errkind.Refuse("the tenant has no complete copy, because its first load has not finished")
	case record.Shared:
		return nil, errkind.Refuse("%v", ErrShared)
	}
	if ceiling, _ := g.forcedCeiling(t, current.State, r.BumpRevision); ceiling > importmark.MaxNumber {
		return nil, errkind.Invalid("a tenant's promotion cannot raise the cluster's revision above %d", int64(importmark.MaxNumber))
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
	return follow.Update(t, g.cfg.Cluster, func(d *follow.Draft) error {
		if d.State.Writer != taken.Writer {
			return errkind.Refuse("another command has changed the move; see `hawser tenant status`")
		}
		d.Record.Promotion = &adminpb.FollowPromotion{
			Attempt: d.Record.Promotion.GetAttempt() + 1, Step: stepDone, Forced: true, Revision: taken.Copied, EndedUnixMs: g.date(t).UnixMilli(),
			SourceClusterId: d.Record.SourceClusterId, SourceRevision: known, CompleteUnixMs: d.Record.Report.CompleteUnixMs,
		}
		if !exact {
			d.Record.Promotion.Error = "a compaction had removed the checkpoint, so the tenant may have parts of later revisions"
		}
		d.Bump = ceiling - known
		d.Record.Halted = ""
		d.Leave(modeNone)
		g.cfg.Logger.Warn("promoting the tenant by force; later writes at the source are lost", zap.Int64("revision", taken.Copied))
		return nil
	})
}

// haltIfSourceIsLost ends following and forwarding. As for a cluster, both this node and the follower task must find
// the source silent, unless it is another cluster or behind the checkpoint.
func (g tenantRules) haltIfSourceIsLost(t *background.Task, state *placementpb.FollowState) (*placementpb.FollowResult, error) {
	asked := g.date(t)
	seen, err := follow.Probe(t, g.cfg, follow.RecordOf(state), state.Copied)
	if err == nil || errors.Is(err, follow.ErrDenied) || errors.Is(err, follow.ErrRestored) {
		return nil, errTenantSourceAnswers
	}
	tooEarly := errkind.Refuse("the follower task has not reported that the source is silent; try again in a few seconds")
	return follow.UpdateWhenSilent(t, g.cfg.Cluster, tooEarly, func(d *follow.Draft) error {
		if d.State.Mode == modeNone || d.Record.FenceBase != follow.RecordOf(state).FenceBase {
			return errNoMove
		}
		if follow.Active(d.State.Mode) && !seen.Replaced && !d.SourceIsSilent() {
			return tooEarly
		}
		d.FailPromotion("a forced promotion has replaced it", g.date(t))
		d.RaiseBumpBasis(clock.Mark{UnixMs: asked.UnixMilli(), Revision: seen.Revision})
		d.Halt()
		d.Record.Diverged = true
		d.Record.Halted = "a forced promotion has begun; unless it still runs, repeat `hawser tenant promote --force`"
		return nil
	})
}
