package follow

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

var errSourceAnswers = errkind.Refuse("the source still answers, so both clusters would accept writes; promote without --force, or run `hawser follow stop` first")

// force promotes without the source. givenBump is 0 unless the operator has chosen one. allowExposed skips checkExposure.
func (a clusterRules) force(t *background.Task, givenBump int64, allowExposed bool) (*placementpb.FollowResult, error) {
	// A fenced cluster has no source. Its successor has counted from these dates.
	ownDates, err := a.cfg.Dates(t)
	if err != nil {
		return nil, fmt.Errorf("read the dates of this cluster's revisions: %w", err)
	}
	// Stopping first makes the revision final, so the promotion can record it.
	if err := a.stopIfSourceIsGone(t, allowExposed); err != nil {
		return nil, err
	}
	return Update(t, a.cfg.Cluster, func(d *Draft) error {
		last, report := d.Record.Promotion, d.Record.Report
		switch {
		case d.State.Mode == modeNone && last.GetStep() == stepDone:
			return ErrUnchanged
		case d.State.Mode == modeNone:
			return errNotFollower
		case Active(d.State.Mode):
			return errkind.Refuse("somebody has started following again")
		}
		if err := checkForcible(d.State, d.Record); err != nil {
			return err
		}
		p := &adminpb.FollowPromotion{Attempt: last.GetAttempt() + 1, Step: stepDone, Forced: true, Revision: d.Revision, EndedUnixMs: a.cfg.date(t).UnixMilli()}
		if d.State.Mode == modeStopped {
			if !allowExposed {
				if err := a.checkExposure(t, d.Record, d.Revision); err != nil {
					return err
				}
			}
			p.SourceClusterId, p.SourceRevision = d.Record.SourceClusterId, max(report.SourceRevision, d.Revision, access.LastGranted(a.cfg.Users().Grants()))
			p.CompleteUnixMs = report.CompleteUnixMs
		}
		known := max(p.SourceRevision, d.Revision)
		next := known + givenBump
		if givenBump == 0 {
			next = max(ForcedRevision(d.Record, known, a.cfg.date(t)), bump.Present(ownDates))
		}
		d.Bump = next - d.Revision
		d.Record.Promotion = p
		d.Leave(modeNone)
		a.cfg.Logger.Warn("promoting this cluster by force; later writes at the source are lost", zap.Int64("revision", d.Revision))
		return nil
	})
}

// checkForcible rejects a copy that is incomplete or suspect, and a cluster that has a successor.
func checkForcible(state *placementpb.FollowState, record *adminpb.FollowRecord) error {
	switch mode := state.GetMode(); {
	case mode == modeFenced && state.FenceToken != 0:
		return errkind.Refuse("a follower has fenced this cluster to take its place, so both would accept writes; " +
			"if that cluster is gone for good, run `hawser follow fence` here first")
	case mode == modeNone, mode == modeFenced:
		return nil
	case state.IncompleteUntil != 0, !record.EverLoaded:
		return ingest.ErrIncomplete
	case record.Halted != "":
		return errkind.Refuse("following has halted: %s", record.Halted)
	case record.Suspect:
		return errkind.Refuse("following had halted, and no load has checked this copy since; to accept it, run `hawser follow stop` first")
	}
	return nil
}

// stopIfSourceIsGone keeps a mistaken --force from making two writers. Either this node or that of the
// follower task may be the only one that is cut off, so both must find the source silent.
func (a clusterRules) stopIfSourceIsGone(t *background.Task, allowExposed bool) error {
	began := a.cfg.date(t)
	current, err := a.cfg.Cluster.Read(t)
	if err != nil || !Active(current.State.GetMode()) {
		return err
	}
	record := RecordOf(current.State)
	if err := checkForcible(current.State, record); err != nil {
		return err
	}
	source, id, err := a.cfg.connect(t, record.Source)
	if err == nil {
		source.Close()
	}
	if err == nil && id.ClusterID == record.SourceClusterId || errors.Is(err, ErrDenied) {
		return errSourceAnswers
	}
	if !allowExposed { // A refusal at this point leaves the cluster following.
		if err := a.checkExposure(t, record, current.Revision); err != nil {
			return err
		}
	}
	tooEarly := errkind.Refuse("the follower task has not yet reported that the source is silent; try again in a few seconds, or run `hawser follow stop` first")
	_, err = UpdateWhenSilent(t, a.cfg.Cluster, tooEarly, func(d *Draft) error {
		if !Active(d.State.Mode) {
			return ErrUnchanged
		}
		if err := checkForcible(d.State, d.Record); err != nil {
			return err
		}
		// Only the choice between two refusals compares the clocks of two nodes.
		if !d.SourceIsSilent() {
			if d.Record.Report.HeardUnixMs > began.Add(ReportInterval).UnixMilli() {
				return errSourceAnswers
			}
			return tooEarly
		}
		d.FailPromotion("a forced promotion has replaced it", a.cfg.date(t))
		d.Leave(modeStopped)
		return nil
	})
	return err
}
