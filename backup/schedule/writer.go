package schedule

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// maxIncrements bounds the files that a restore and a new writer read.
	maxIncrements = 1000
	// quietIntervals is how long another cluster must have added no file before this one writes to its
	// location. A live cluster adds one in every interval, even if nothing has changed.
	quietIntervals = 3
	// catchUpInterval is how often the changes are collected while a full backup is copied.
	catchUpInterval = time.Minute
	// surveyEvery increments, the writer looks at all backups of the location, to which anybody may have copied some.
	surveyEvery = 12
)

// writer writes to one location. It locks the location only during an attempt, so that its successor
// seldom waits for the lock to expire. One attempt runs at a time.
type writer struct {
	url, recipients string
	access          ScheduleAccess
	log             *zap.Logger

	// head is the last file that this writer wrote, or nil.
	head *archive.Head
	// other is set while the newest backup is another cluster's.
	other *otherCluster
	// corrupt is true while pruning finds a corrupt backup, and wantsFull until a new one has followed.
	corrupt, wantsFull bool
	// obstacle says why a restore would not take the backups by itself, or is empty.
	obstacle string
}

// otherCluster is what a writer has seen of another cluster's backups.
type otherCluster struct {
	// clusterID is 0 if no file can be read.
	clusterID uint64
	// quiet is how long it must add no file.
	quiet time.Duration
	// last has been the location's last file since a time.
	last  string
	since time.Time
	// refusal, unless nil, is why this cluster may not write even then.
	refusal error
}

func (o *otherCluster) Error() string {
	if o.refusal != nil {
		return o.refusal.Error()
	}
	return fmt.Sprintf("the newest backup is of another cluster or history (cluster %x); this cluster adds its own once that one "+
		"has written nothing for %v. If this cluster replaces it, run `hawser backup create --take-over` with this location. "+
		"If both are to keep running, give one another backup-url", o.clusterID, o.quiet)
}

// backUp adds a file and returns it. own is the last file that this cluster is known to have written.
func (w *writer) backUp(ctx context.Context, t *background.Task, policy placementpb.BackupPolicy, own string, date time.Time) (*archive.File, error) {
	now := t.Now()
	err := w.access.open(ctx, t, w.url, w.recipients, func(cluster online.Cluster, location archive.Location) error {
		if err := w.awaitOther(location.Store, now); err != nil {
			return err
		}
		location.Interval = policy.Interval
		dir, err := location.Lock()
		if err != nil {
			return err
		}
		defer dir.Close()
		known := own
		if w.head != nil {
			known = w.head.File.Name()
		}
		seen, err := tailOf(location.Store, known)
		if err != nil {
			return err
		}
		cluster.Holder = holder
		undisturbed := w.endsWithHead(seen)
		if err := (update{w, dir, cluster, policy, now, date}).run(ctx, seen, own); err != nil {
			return err
		}
		if !undisturbed || w.obstacle != "" || w.head.File.Sequence%surveyEvery == 0 {
			w.obstacle = obstacleIn(dir)
		}
		return nil
	})
	if err == nil {
		w.other, w.wantsFull = nil, false
		return w.head.File, nil
	}
	if w.other != nil && !errors.Is(err, w.other) {
		w.other.since = t.Now() // An outage or a held lock says nothing about the other cluster.
	}
	return nil, err
}

// endsWithHead reports whether the location's last backup is as this writer has left it.
func (w *writer) endsWithHead(seen tail) bool {
	return w.head != nil && seen == tail{w.head.File.Name(), w.head.File.Sequence + 1}
}

// obstacleIn has the location choose a backup as it does for a restore, and describes a failure.
func obstacleIn(dir *archive.Dir) string {
	ambiguous, err := dir.Ambiguous()
	switch {
	case err != nil:
		return "cannot tell which backup a restore would take: " + errorText(err)
	case ambiguous:
		return "a restore would refuse to choose among the location's backups, which are of several clusters or histories. " +
			"If this cluster's are the ones to restore, run `hawser backup create --take-over` with this location. " +
			"If it is a test copy, give it another backup-url"
	}
	return ""
}

// awaitOther returns w.other until that cluster has been quiet for long enough. A cluster that waits
// takes no lock, which would disturb the other one.
func (w *writer) awaitOther(store archive.Store, now time.Time) error {
	o := w.other
	if o == nil {
		return nil
	}
	seen, err := tailOf(store, o.last)
	switch {
	case err != nil:
		return err
	case archive.IDOf(o.last) != archive.IDOf(seen.last):
		w.other = nil // A new backup may be one of this cluster that an operator took.
		return nil
	case o.last != seen.last:
		o.last, o.since = seen.last, now
	}
	if o.refusal != nil || now.Sub(o.since) < o.quiet {
		return o
	}
	return nil
}

// tail is what a listing shows of the backup with the highest number.
type tail struct {
	// last is the name of its last file, or "".
	last  string
	files int
}

// tailOf skips the backups before that of a known file, which may be "". So its work does not grow
// with the retention.
func tailOf(store archive.Store, known string) (t tail, _ error) {
	objects, err := store.List(archive.IDOf(known))
	if errors.Is(err, archive.ErrNotCovered) {
		return t, nil
	}
	backup := ""
	for _, o := range objects {
		if id := archive.IDOf(o.Name); id != o.Name {
			if id != backup {
				backup, t.files = id, 0
			}
			t.last, t.files = o.Name, t.files+1
		}
	}
	if err == nil && t.last == "" && known != "" {
		return tailOf(store, "")
	}
	return t, err
}

// update is one attempt with the lock held.
type update struct {
	*writer
	dir     *archive.Dir
	cluster online.Cluster
	policy  placementpb.BackupPolicy
	// now is on the task's clock, and date on that of the files.
	now, date time.Time
}

func (u update) run(ctx context.Context, seen tail, own string) error {
	parent, reason, err := u.findParent(ctx, seen, own)
	switch {
	case err != nil:
		return err
	case reason != "":
	case u.wantsFull:
		reason = online.Damaged
	case !u.dir.SameRecipients(parent):
		reason = online.OtherRecipients
	case u.date.Sub(parent.Started).Abs() >= u.policy.FullInterval || parent.File.Sequence >= maxIncrements:
		reason = online.Aged
	default:
		head, err := u.cluster.AddIncrement(ctx, u.dir, parent)
		if err == nil {
			u.head = head
		}
		if reason = online.BreakOf(err); reason == "" {
			return err
		}
	}
	return u.startOver(ctx, reason, seen, own)
}

// startOver adds a full backup, unless that has risks or another cluster may still be writing.
func (u update) startOver(ctx context.Context, reason online.Reason, seen tail, own string) error {
	written := []string{own}
	if u.head != nil {
		written = append(written, u.head.File.Name())
	}
	s, err := u.cluster.Succeed(ctx, u.dir, online.Consent{}, written...)
	if risk.Refused(err) != nil {
		err = fmt.Errorf("%w. To accept it, give that flag to `hawser backup create` with this location", err)
	}
	if risk.Needs(err, risk.TakeOver) {
		u.other = &otherCluster{last: seen.last, refusal: err}
		return u.other
	} else if err != nil {
		return err
	}
	other := s.Other
	isOwn := func(name string) bool { return archive.IDOf(name) == archive.IDOf(seen.last) }
	if other == nil && s.Previous == nil && seen.last != "" && !slices.ContainsFunc(written, isOwn) {
		other = &archive.Summary{} // That no file can be read does not make them this cluster's.
	}
	if other != nil {
		if u.other == nil || u.other.last != seen.last || u.other.quiet < quietIntervals*other.Interval {
			quiet := quietIntervals * max(other.Interval, u.policy.Interval)
			u.other = &otherCluster{clusterID: other.ClusterID, quiet: quiet, last: seen.last, since: u.now}
			return u.other
		}
		reason = online.OtherCluster
		u.log.Warn("the backup location has another cluster's backups, so a restore must name one; "+
			"if this cluster replaces that one, run 'hawser backup create --take-over'", zap.String("url", u.url))
	}
	u.log.Info("starting a full backup", zap.String("url", u.url), zap.String("reason", string(reason)))
	head, err := u.cluster.AddFull(ctx, u.dir, s, catchUpInterval)
	if err == nil {
		u.head = head
		u.log.Info("finished a full backup", zap.String("backup", head.File.Backup), zap.Int64("revision", head.File.Revision))
	}
	return err
}

// findParent returns the end of the newest backup, or why it cannot be continued.
func (u update) findParent(ctx context.Context, seen tail, own string) (*archive.Head, online.Reason, error) {
	if u.endsWithHead(seen) {
		return u.head, "", nil
	}
	head, err := u.dir.Head()
	switch {
	case errors.Is(err, archive.ErrNotCovered):
		return nil, online.First, nil
	case errors.Is(err, archive.ErrDamaged):
		return nil, online.Damaged, nil
	case err != nil:
		return nil, "", err
	case head.File.Name() == own: // The replicated state vouches for it, even after a compaction.
		return head, "", nil
	}
	if err = u.cluster.Continues(ctx, head.File); err == nil {
		err = u.cluster.CheckDates(ctx, head)
	}
	if reason := online.BreakOf(err); reason != "" {
		return nil, reason, nil
	}
	return head, "", err
}

// prune removes this cluster's backups that no restore of a time from before on needs. It follows a
// successful backUp. date is the cluster's.
func (w *writer) prune(ctx context.Context, t *background.Task, before, date time.Time) error {
	err := w.access.open(ctx, t, w.url, w.recipients, func(_ online.Cluster, location archive.Location) error {
		dir, err := location.Lock()
		if err != nil {
			return err
		}
		defer dir.Close()
		removed, err := dir.Prune(before, date, w.head.File.Lineage)
		if len(removed) > 0 {
			w.log.Info("removed expired backups", zap.String("url", w.url), zap.Strings("backups", removed))
		}
		return err
	})
	corrupt := errors.Is(err, archive.ErrDamaged)
	w.wantsFull = w.wantsFull || corrupt && !w.corrupt
	w.corrupt = corrupt
	return err
}

// errorText returns an error's text as a protobuf string must be, without gRPC's decoration.
func errorText(err error) string {
	return strings.ToValidUTF8(status.Convert(err).Message(), "?")
}
