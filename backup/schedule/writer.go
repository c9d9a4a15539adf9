package schedule

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// maxIncrements bounds the files that a restore and a new writer read.
	maxIncrements = 1000
	// quietIntervals is how long another cluster must have added no file before this one takes its
	// location over. A live cluster adds one in every interval, even if nothing has changed.
	quietIntervals = 3
	// catchUpInterval is how often the changes are collected while a full backup is copied.
	catchUpInterval = time.Minute
)

// filePattern matches the name of a backup's file, and captures the backup's ID.
var filePattern = regexp.MustCompile(`^([0-9]+-[0-9a-f]+)-[0-9]+\.hbk$`)

// writer writes to one location. It locks the location only during an attempt, so that its successor
// seldom waits for the lock to expire. One attempt runs at a time.
type writer struct {
	url, recipients string
	access          Access
	log             *zap.Logger

	// head is the last file that this writer wrote, or nil.
	head *archive.Head
	// other is set while the newest backup is another cluster's.
	other *otherCluster
	// corrupt is true while pruning finds a corrupt backup, and wantsFull until a new one has followed.
	corrupt, wantsFull bool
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
}

func (o *otherCluster) Error() string {
	return fmt.Sprintf("the newest backup is of another cluster or history (cluster %x); this cluster takes the location over once that one "+
		"has written nothing for %v. If it is gone, run `hawser backup create --full` with this location. "+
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
		return update{w, dir, cluster, policy, now, date}.run(ctx, seen, own)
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
	case backupOf(o.last) != backupOf(seen.last):
		w.other = nil // A new backup may be one of this cluster that an operator took.
		return nil
	case o.last != seen.last:
		o.last, o.since = seen.last, now
	}
	if now.Sub(o.since) < o.quiet {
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
	objects, err := archive.ListAfter(store, backupOf(known))
	if errors.Is(err, archive.ErrNotCovered) {
		return t, nil
	}
	backup := ""
	for _, o := range objects {
		if m := filePattern.FindStringSubmatch(o.Name); m != nil {
			if m[1] != backup {
				backup, t.files = m[1], 0
			}
			t.last, t.files = o.Name, t.files+1
		}
	}
	if err == nil && t.last == "" && backupOf(known) != "" {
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
	case reason == online.OtherCluster && (u.other == nil || u.other.last != seen.last || u.other.quiet < quietIntervals*parent.File.Interval):
		u.other = &otherCluster{
			clusterID: parent.File.ClusterID, quiet: quietIntervals * max(parent.File.Interval, u.policy.Interval), last: seen.last, since: u.now,
		}
		return u.other
	case reason == online.OtherCluster:
		parent = nil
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
	u.log.Info("starting a full backup", zap.String("url", u.url), zap.String("reason", string(reason)))
	head, err := u.cluster.AddFull(ctx, u.dir, parent, catchUpInterval)
	if err == nil {
		u.head = head
		u.log.Info("finished a full backup", zap.String("backup", head.File.Backup), zap.Int64("revision", head.File.Revision))
	}
	return err
}

// findParent returns the end of the newest backup, and why it cannot be continued, if so. Without a
// readable one it returns this writer's last file, for its lineage.
func (u update) findParent(ctx context.Context, seen tail, own string) (*archive.Head, online.Reason, error) {
	if u.head != nil && seen == (tail{u.head.File.Name(), u.head.File.Sequence + 1}) {
		return u.head, "", nil
	}
	head, err := u.dir.Head()
	switch {
	case errors.Is(err, archive.ErrNotCovered):
		return u.head, online.First, nil
	case errors.Is(err, archive.ErrDamaged):
		return u.findOwnerOfDamaged(ctx, seen, own)
	case err != nil:
		return nil, "", err
	case head.File.Name() == own: // The replicated state vouches for it, even after a compaction.
		return head, "", nil
	}
	err = u.cluster.Continues(ctx, head.File)
	if reason := online.BreakOf(err); reason != "" {
		return head, reason, nil
	}
	return head, "", err
}

// findOwnerOfDamaged is findParent if the newest backup is damaged, which does not make it this cluster's.
func (u update) findOwnerOfDamaged(ctx context.Context, seen tail, own string) (*archive.Head, online.Reason, error) {
	if id := backupOf(seen.last); id == backupOf(own) || u.head != nil && id == u.head.File.Backup {
		return u.head, online.Damaged, nil
	}
	last, err := u.dir.LastReadable()
	switch {
	case err != nil:
		return nil, "", err
	case last == nil:
		return &archive.Head{File: &archive.File{}}, online.OtherCluster, nil
	}
	file := &archive.File{Summary: *last}
	err = u.cluster.Continues(ctx, file)
	switch reason := online.BreakOf(err); {
	case reason == online.OtherCluster:
		return &archive.Head{File: file}, reason, nil
	case reason == "" && err != nil:
		return nil, "", err
	}
	return u.head, online.Damaged, nil
}

// backupOf returns the ID of the backup that a file belongs to, or "".
func backupOf(file string) string {
	if m := filePattern.FindStringSubmatch(file); m != nil {
		return m[1]
	}
	return ""
}

// prune removes this cluster's backups that no restore of a time from before on needs. It follows a
// successful backUp. date is the cluster's.
func (w *writer) prune(ctx context.Context, t *background.Task, before, date time.Time) error {
	err := w.access.open(ctx, t, w.url, w.recipients, func(_ online.Cluster, location archive.Location) error {
		location.Now = func() time.Time { return date }
		dir, err := location.Lock()
		if err != nil {
			return err
		}
		defer dir.Close()
		removed, err := dir.Prune(before, w.head.File.ClusterID)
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
