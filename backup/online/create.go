package online

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/dangling"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// attempts bounds the failures of a server before the first success.
	attempts = 4
	// retryPause follows each failure.
	retryPause = 500 * time.Millisecond
)

// ErrUnreachable marks an error of Dial after which dialling again may succeed.
var ErrUnreachable = errors.New("no server is reachable")

// Options configure Create.
type Options struct {
	// Dial connects to a server. It is called again after each failure, and should then prefer
	// another server.
	Dial func(context.Context) (Cluster, error)
	// Full starts a new backup. FullInterval, unless 0, does so whenever the newest is that old.
	Full         bool
	FullInterval time.Duration
	// Follow keeps adding changes until the context ends.
	Follow bool
	// Interval is the pause between two reads of the changes.
	Interval time.Duration
	Observer Observer
	// Open opens the location.
	Open archive.Opener
	// Recipients, unless empty, are those to whom the files are encrypted. In the location of the cluster's
	// scheduled backups, they default to its backup-recipients.
	Recipients archive.Recipients
	Consent
	// Retention, unless 0, is how far back the cluster's backups must reach; see archive.Dir.Prune.
	Retention time.Duration
}

// Observer is told what Create does.
type Observer interface {
	// StartingFull explains a full backup.
	StartingFull(why string)
	// Progress is called for every version.
	Progress(versions, bytes int64)
	// Wrote reports a committed file. reason is empty for an increment.
	Wrote(f *archive.File, reason Reason)
	// Unchanged reports that the backup ends with last and was up to date.
	Unchanged(last *archive.File)
	// Retrying reports the failure of a server or of an object store.
	Retrying(err error)
	// Pruned reports the result of each pruning. Its failure does not end Create.
	Pruned(removed []string, err error)
}

// Create brings the backup at a path or URL up to date. With Follow, the end of ctx is no error once
// the backup has been up to date.
func Create(ctx context.Context, path string, opts Options) error {
	storeCtx, endCalls := context.WithCancel(ctx)
	defer endCalls()
	store, err := opts.Open(storeCtx, path)
	if err != nil {
		return err
	}
	cluster, err := opts.Dial(ctx)
	if err != nil {
		return err
	}
	dir, err := archive.Location{Store: store, Recipients: opts.Recipients}.Lock()
	if err != nil {
		return err
	}
	defer dir.Close()
	expiry := &pruner{dir: dir, retention: opts.Retention, observer: opts.Observer}
	defer expiry.wait(storeCtx)
	defer endCalls()
	j := &job{Options: opts, dir: dir, cluster: cluster, path: path}
	for failures, succeeded := 0, false; ; {
		pause := opts.Interval
		switch err := j.update(ctx); {
		case err == nil:
			j.Consent = Consent{} // It is not for a cluster that later replaces this one.
			expiry.poll(ctx, j.head.File.Lineage, j.date())
			if succeeded = true; !opts.Follow {
				expiry.wait(ctx)
				return nil
			}
		case ctx.Err() != nil:
		case errors.Is(err, archive.ErrUnavailable) && succeeded: // The store has retried by itself.
			opts.Observer.Retrying(err)
			j.head, pause = nil, retryPause // The file may have been committed.
		case !isTransient(err) || !succeeded && failures+1 == attempts:
			return err
		default:
			opts.Observer.Retrying(err)
			j.cluster, pause, failures = Cluster{}, retryPause, failures+1
		}
		if !background.Sleep(ctx, pause) {
			if succeeded {
				return nil
			}
			return ctx.Err()
		}
	}
}

// holderOf returns the owner of the hold for a location, which is the same in every run.
func holderOf(path string) string {
	if absolute, err := filepath.Abs(path); err == nil && !strings.Contains(path, "://") {
		path = absolute
	}
	return tenancy.HoldOwner("backup to " + path)
}

// isTransient reports whether another connection may help. It renews the token too, and Dial
// reports a user who is no longer allowed.
func isTransient(err error) bool {
	s, fromServer := status.FromError(err)
	return errors.Is(err, ErrUnreachable) || fromServer && s.Code() != codes.Unimplemented && risk.Refused(err) == nil
}

// job is one run of Create.
type job struct {
	Options
	dir *archive.Dir
	// cluster is zero after a failure.
	cluster Cluster
	// path is the path or URL of dir.
	path string
	// head is nil until it is read from the directory.
	head *archive.Head
	// serverDate is what the server's clock said at dateRead on this machine's.
	serverDate, dateRead time.Time
}

// readDate learns the date from the server, because that dates the files.
func (j *job) readDate(ctx context.Context) error {
	info, err := call(ctx, j.cluster, adminpb.NewAdminClient(j.cluster.Conn).ServerInfo, &adminpb.ServerInfoRequest{})
	if err != nil {
		return err
	}
	j.serverDate, j.dateRead = time.Unix(0, info.UnixNanos), time.Now()
	return nil
}

func (j *job) date() time.Time { return j.serverDate.Add(time.Since(j.dateRead)) }

// update adds the changes, or a full backup.
func (j *job) update(ctx context.Context) (err error) {
	if j.cluster.Conn == nil {
		if j.cluster, err = j.Dial(ctx); err != nil {
			return err
		}
	}
	j.cluster.Holder = holderOf(j.path)
	if err := j.joinSchedule(ctx); err != nil {
		return err
	}
	if j.FullInterval > 0 || j.Retention > 0 {
		if err := j.readDate(ctx); err != nil {
			return err
		}
	}
	err = j.addChanges(ctx)
	if broken := new(breakError); errors.As(err, &broken) {
		return j.startOver(ctx, broken)
	}
	return err
}

// startOver adds a full backup, unless that has risks.
func (j *job) startOver(ctx context.Context, broken *breakError) error {
	s, err := j.cluster.Succeed(ctx, j.dir, j.Consent)
	if err != nil {
		return err
	}
	if s.Other != nil && broken.reason == Compacted {
		broken = errOtherPast
	}
	why := broken.text
	if s.Other != nil && !j.TakeOver {
		why += "; a restore without --backup will fail and list the clusters, until you run this command with --take-over"
	} else if s.Previous != nil {
		if err := j.dir.KeepOwner(false); err != nil {
			return err
		}
	}
	j.Observer.StartingFull(why)
	return j.addFull(ctx, s, broken.reason)
}

// addChanges returns a *breakError if a full backup is needed.
func (j *job) addChanges(ctx context.Context) error {
	if err := j.loadHead(); err != nil {
		return err
	}
	last := j.head.File
	if err := j.cluster.continues(ctx, last); err != nil {
		return err
	}
	if err := j.cluster.CheckDates(ctx, j.head); err != nil {
		return err
	}
	if j.TakeOver {
		if ambiguous, err := j.dir.Ambiguous(); err != nil {
			return err
		} else if ambiguous {
			return &breakError{Requested, "--take-over was given"}
		}
	}
	switch {
	case j.Full:
		return &breakError{Requested, "--full was given"}
	case !j.dir.SameRecipients(j.head):
		return &breakError{OtherRecipients, "the last one is not encrypted to the same recipients"}
	case j.FullInterval > 0 && j.date().Sub(j.head.Started).Abs() >= j.FullInterval:
		return &breakError{Aged, fmt.Sprintf("the last one is older than %v", j.FullInterval)}
	}
	if err := j.dir.KeepOwner(false); err != nil {
		return err
	}
	in := newIncrement(j.dir.NewIncrement(j.head), last.ClusterID, last.Revision)
	defer in.Discard()
	if err := in.fetch(ctx, j.cluster, j.progress); err != nil {
		return err
	}
	if err := j.commit(ctx, in); err != nil {
		return err
	}
	if j.head.File == last {
		j.Observer.Unchanged(last)
	}
	return nil
}

func (j *job) loadHead() (err error) {
	if j.head != nil && j.dir.Holds(j.head) {
		return nil
	}
	switch j.head, err = j.dir.Head(); {
	case errors.Is(err, archive.ErrNotCovered):
		return &breakError{First, "there is none yet"}
	case errors.Is(err, archive.ErrDamaged):
		return &breakError{Damaged, err.Error()}
	}
	return err
}

func (j *job) progress(w *archive.Writer) { j.Observer.Progress(w.Versions(), w.Size()) }

func (j *job) commit(ctx context.Context, in *increment) error {
	head, err := in.commit(ctx, j.cluster, j.head, false)
	if err == nil && head != j.head {
		j.head = head
		j.Observer.Wrote(head.File, "")
	}
	return err
}

// addFull writes a full backup, and an increment with the changes that were collected meanwhile.
func (j *job) addFull(ctx context.Context, s Succession, reason Reason) error {
	// A cluster that has nothing to back up rejects the census too, and says why only in its answer to the stream.
	census, censusErr := j.cluster.takeCensus(ctx)
	finder := dangling.NewFinder(census)
	w, err := j.dir.NewWriter()
	if err != nil {
		return err
	}
	full, next := draft{Writer: w}, w.Next()
	defer full.Discard()
	full.TakesOver = j.TakeOver
	var state archive.State
	var later *increment
	var caughtUp bool
	var fetching sync.WaitGroup
	copied := make(chan struct{})
	fetchCtx, stop := context.WithCancel(ctx)
	defer next.Discard()
	defer fetching.Wait()
	defer stop()
	j.cluster.hold(ctx, 0)
	err = j.cluster.streamAll(ctx, func(h *adminpb.BackupHeader) (err error) {
		if censusErr != nil {
			return censusErr
		}
		full.header, state.Auth = h, h.Auth
		later = newIncrement(next, h.ClusterId, h.Revision)
		fetching.Go(func() { caughtUp = later.catchUp(fetchCtx, j.cluster, j.Interval, copied) })
		state.Leases, state.LeaseTenants, err = j.cluster.leases(ctx, archive.State{}, nil)
		return err
	}, func(v *mvcc.Version) error {
		j.progress(full.Writer)
		finder.Visit(v)
		return full.Add(v)
	})
	if err != nil {
		return err
	}
	summary := full.summary()
	summary.OfTenant = j.cluster.OfTenant
	summary.DanglingLeases = slices.Sorted(maps.Keys(finder.Found))
	summary.Marks = j.cluster.marks(ctx, 1, summary.Revision)
	if p := s.Previous; p != nil {
		summary.Lineage, summary.Interval = p.Lineage, p.Interval
		summary.Forked, summary.TookOver = p.Forked, p.TookOver
	} else {
		summary.Forked = s.Other != nil
	}
	if j.head, err = full.Commit(nil, summary, state); err != nil {
		return err
	}
	j.Full = false
	j.Observer.Wrote(j.head.File, reason)
	close(copied)
	if fetching.Wait(); caughtUp {
		return j.commit(ctx, later)
	}
	j.cluster.hold(ctx, j.head.File.Revision)
	return nil
}
