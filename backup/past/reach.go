package past

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// A scheduled backup is awaited for backupTimeouts times the timeout of a request.
	backupTimeouts = 6
	backupPoll     = 250 * time.Millisecond
)

// ErrNotSavedYet means that a compacted revision is hidden until the next scheduled backup has saved it.
var ErrNotSavedYet = errors.New("the next scheduled backup will have it")

// backupsUpTo is listBackups for compacted revisions up to one. It waits for the scheduled backup that saves them,
// if that is near. Errors: ErrNotSavedYet.
func (s *Source) backupsUpTo(ctx context.Context, revision int64) (*backups, error) {
	b, err := s.listBackups(ctx)
	if err != nil || b.location == "" || s.cluster.ScheduledBackups == nil || b.scheduled >= revision ||
		slices.ContainsFunc(b.own, func(own *archive.Backup) bool { return own.Last().Revision >= revision }) {
		return b, err
	}
	for patience := backupTimeouts * s.cfg.Timeout; ; {
		cluster, _, err := s.describe(ctx, s.Revision())
		if err != nil {
			return nil, err
		}
		scheduled := cluster.ScheduledBackups
		dueIn := time.Duration(scheduled.GetDueUnixMs()-cluster.UnixMs) * time.Millisecond
		switch s.cluster.ScheduledBackups = scheduled; {
		case scheduled.GetRevision() >= revision:
			s.backups = nil
			return s.listBackups(ctx)
		case scheduled == nil || scheduled.Failing:
			return b, nil
		case b.patienceEnds.IsZero() && dueIn < patience:
			b.patienceEnds = time.Now().Add(patience)
			s.cfg.Warn(fmt.Sprintf("Waiting up to %v for the scheduled backup that saves the compacted history.", patience))
		case time.Now().After(b.patienceEnds):
			return nil, s.notSavedYet(revision, dueIn)
		}
		if !background.Sleep(ctx, backupPoll) {
			return nil, ctx.Err()
		}
	}
}

// notSavedYet says when to come back for a revision.
func (s *Source) notSavedYet(revision int64, dueIn time.Duration) error {
	advice := "Run the command again once `hawser cluster status` shows a backup at that revision or later"
	if dueIn > 0 {
		advice = fmt.Sprintf("That begins in %v. Run the command again after it", dueIn.Truncate(time.Second)+time.Second)
	}
	if url := s.cluster.BackupUrl; dueIn > 0 && url != "" {
		advice += fmt.Sprintf(", or after `hawser backup create %s`", url)
	}
	return fmt.Errorf("revision %d is compacted, but %w. %s", revision, ErrNotSavedYet, advice)
}

// notKept is the error for some revisions that nothing has.
func (s *Source) notKept(first, last int64) error {
	what := fmt.Sprintf("revision %d is compacted", first)
	if last > first {
		what = fmt.Sprintf("revisions %d to %d are compacted", first, last)
	}
	return notKeptError(what + ".\n" + s.reach())
}

// notKeptError is ErrNotKept in other words.
type notKeptError string

func (e notKeptError) Error() string { return string(e) }
func (notKeptError) Unwrap() error   { return ErrNotKept }

// reach says how far back the history goes, and how to keep more.
func (s *Source) reach() string {
	scheduled := s.cluster.ScheduledBackups
	backups := "If you have backups, name them with --backups LOCATION."
	switch b := s.backups; {
	case b != nil && len(b.own) > 0:
		backups = fmt.Sprintf("The backups in %s have revisions %s.", b.location, b.coverage())
	case b != nil && b.location != "":
		backups = b.location + " has no usable backup of these keys."
	case scheduled != nil && s.cluster.BackupUrl == "":
		backups = "It has scheduled backups, but tells only the role root where. Ask such a user to run this command, or for a copy to name with --backups."
	}
	if scheduled.GetFailing() {
		backups += "\nThe scheduled backups are failing, and `hawser cluster status` says why. If they resume within backup-hold of the compaction, they save its history."
	}
	const lessOften = "compact less often (--auto-compaction-retention, or kube-apiserver's --etcd-compaction-interval)"
	more := lessOften + ", or schedule backups with `hawser cluster set backup-url=LOCATION`"
	switch {
	case s.cluster.OfTenant:
		more = "compact less often, ask for a longer retention of the tenant, or run `hawser backup create --follow LOCATION`"
	case s.cluster.BackupUrl != "" || scheduled != nil:
		more = lessOften + ", or raise the cluster setting backup-retention"
	}
	return fmt.Sprintf("The cluster's history of these keys goes back to %s. %s\nTo keep more, %s.", s.Describe(s.cluster.OldestState), backups, more)
}
