package follow

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// A source counts as gone once the follower task has not heard from it for goneAfter, which is longer
	// than an election there. A forced promotion waits up to goneTimeout for that.
	goneAfter   = 3 * time.Second
	goneTimeout = 10 * time.Second
)

var errSourceAnswers = errkind.Refuse("the source still answers, so both clusters would accept writes; promote without --force, or run `hawser follow stop` first")

// force promotes without the source. givenBump is 0 unless the operator has chosen one. allowExposed skips checkExposure.
func (a clusterRules) force(t *background.Task, givenBump int64, allowExposed bool) (*adminpb.FollowStatus, error) {
	// A fenced cluster has no source. Its successor has counted from these dates.
	ownDates, err := a.cfg.Dates(t)
	if err != nil {
		return nil, fmt.Errorf("read the dates of this cluster's revisions: %w", err)
	}
	// Stopping first makes the revision final, so the promotion can record it.
	if err := a.stopIfSourceIsGone(t, allowExposed); err != nil {
		return nil, err
	}
	return a.update(t, func(d *draft) error {
		last, report := d.record.Promotion, d.record.Report
		switch {
		case d.state.Mode == modeNone && last.GetStep() == stepDone:
			return errUnchanged
		case d.state.Mode == modeNone:
			return errNotFollower
		case active(d.state.Mode):
			return errkind.Refuse("somebody has started following again")
		}
		if err := checkForcible(d.state, d.record); err != nil {
			return err
		}
		p := &adminpb.FollowPromotion{Attempt: last.GetAttempt() + 1, Step: stepDone, Forced: true, Revision: d.revision, EndedUnixMs: a.cfg.date(t).UnixMilli()}
		if d.state.Mode == modeStopped {
			if !allowExposed {
				if err := a.checkExposure(t, d.record, d.revision); err != nil {
					return err
				}
			}
			p.SourceClusterId, p.SourceRevision = d.record.SourceClusterId, max(report.SourceRevision, d.revision, access.LastGranted(a.cfg.Users().Grants()))
			p.CompleteUnixMs = report.CompleteUnixMs
		}
		known := max(p.SourceRevision, d.revision)
		next := known + givenBump
		if givenBump == 0 {
			next = max(forcedRevision(d.record, known, a.cfg.date(t)), bump.Present(ownDates))
		}
		d.bump = next - d.revision
		d.record.Promotion = p
		d.leave(modeNone)
		a.cfg.Logger.Warn("promoting this cluster by force; later writes at the source are lost", zap.Int64("revision", d.revision))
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
	if err != nil || !active(current.State.GetMode()) {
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
	for left := t.Countdown(goneTimeout); ; {
		_, err := a.update(t, func(d *draft) error {
			if !active(d.state.Mode) {
				return errUnchanged
			}
			if err := checkForcible(d.state, d.record); err != nil {
				return err
			}
			// Only the choice between two refusals compares the clocks of two nodes.
			if r := d.record.Report; r.UnixMs-r.HeardUnixMs < goneAfter.Milliseconds() {
				if r.HeardUnixMs > began.Add(reportInterval).UnixMilli() {
					return errSourceAnswers
				}
				return tooEarly
			}
			d.failPromotion("a forced promotion has replaced it", a.cfg.date(t))
			d.leave(modeStopped)
			return nil
		})
		if !errors.Is(err, tooEarly) || left() <= 0 || !t.Sleep(revisionPoll) {
			return err
		}
	}
}
