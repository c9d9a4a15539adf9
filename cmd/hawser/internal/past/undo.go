package past

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/rewrite"
	"github.com/hawser-kv/hawser/internal/tenancy/bulkload"
	"github.com/hawser-kv/hawser/internal/timing/waits"
)

// writing is the stage in which an undo changes keys.
const writing backup.Stage = "writing"

const (
	// A controller has ended its pass over a namespace once it has deleted nothing for quietTime.
	quietTime = 2 * time.Second
	// quietPatience bounds the wait for that.
	quietPatience = 2 * time.Minute
)

// ErrStillDeleting means that an undo is written, but that Kubernetes goes on deleting the objects.
var ErrStillDeleting = errors.New("objects are still being deleted; stop kube-controller-manager or wait until it is done, and run the command again")

// UndoOptions select the changes with To < revision <= Until.
type UndoOptions struct {
	To, Until int64
	// Deletion, unless zero, is that of the source's namespace. Its objects come back as they were when it began, and
	// so do those that were deleted between To and then.
	Deletion Deletion
	// DeletedOnly brings back absent keys with their last values, and changes no others.
	DeletedOnly bool
	// Judge, unless nil, selects among the changes. A key goes back to what its last good change left.
	Judge func(*Change) Verdict
	// AllowExposedKeys accepts that users might read keys from a backup that they never had access to.
	AllowExposedKeys bool
	// NamesAll makes the tallies name every key.
	NamesAll bool
}

// Undo is a plan that puts keys back. The caller closes it.
type Undo struct {
	*rewrite.Plan
	// CreatedLater counts the keys that come back although they did not exist at To.
	CreatedLater int64

	s       *Source
	opts    UndoOptions
	leases  liveLeases
	outside outside
	// stopsDeletion means that the plan brings back a namespace or a definition that is still being deleted.
	stopsDeletion bool
}

// PlanUndo compares the keys as they should be with those at Until and at present. A key goes back unless it was
// written after Until. Errors: ErrNotKept.
func (s *Source) PlanUndo(ctx context.Context, opts UndoOptions) (*Undo, error) {
	return s.plan(ctx, opts, 0)
}

// plan is PlanUndo. Unless repairAfter is 0, it takes only what Kubernetes has deleted after that revision.
func (s *Source) plan(ctx context.Context, opts UndoOptions, repairAfter int64) (*Undo, error) {
	newSorter := func() rewrite.Sorter { return s.newSorter() }
	u := &Undo{Plan: rewrite.NewPlan(newSorter, opts.NamesAll), s: s, opts: opts, leases: liveLeases{s: s}, outside: outside{}}
	m := &merge{Undo: u, repairAfter: repairAfter, undeleted: undeleted{s: s, checkReaders: !opts.AllowExposedKeys}}
	if err := m.run(ctx); err != nil {
		_ = u.Close() // Only scratch space is at stake.
		return nil, err
	}
	return u, nil
}

// ValueBefore returns the value that a step of the plan changes or deletes.
func (u *Undo) ValueBefore(ctx context.Context, step *rewrite.Step) ([]byte, error) {
	if step.Seen == 0 {
		return nil, nil
	}
	found, err := patientKV{u.s}.Range(ctx, &pb.RangeRequest{Key: step.Key, Revision: u.s.Revision()})
	return append(found.GetKvs(), nil)[0].GetValue(), err
}

// Write carries out the plan. It leaves out the keys that were written since the plan. Errors: ErrStillDeleting.
func (u *Undo) Write(ctx context.Context) (rewrite.Result, error) {
	s := u.s
	w := &rewrite.Writer{
		KV: pb.NewKVClient(s.cfg.Conn), Client: bulkload.Client{Timeout: s.cfg.Timeout}, Leases: &u.leases, After: s.Revision(), Guarded: true, Whole: true,
		Progress: func(fraction float64) { s.cfg.Progress(writing, fraction) },
	}
	if u.Tally[rewrite.Create].Count > 0 {
		// No comparison can tell that an absent key was put and deleted again while the user read the preview.
		later, err := s.later(ctx)
		if err != nil {
			return rewrite.Result{}, err
		}
		deleted := newCursor(later.deleted(ctx, s.Revision(), later.Revision()))
		defer deleted.close()
		w.Spares = func(key []byte) (bool, error) {
			found := seek(deleted, key) != nil
			return found, deleted.err
		}
	}
	done, err := w.Write(ctx, u.Plan)
	if err != nil || !u.stopsDeletion {
		return done, err
	}
	// The controller that was emptying the namespace finishes its pass, and deletes some of what has come back.
	s.cfg.Warn("A deletion was still going on. Waiting until Kubernetes has stopped, to bring back what it deletes meanwhile.")
	later, err := s.awaitQuiet(ctx)
	if err != nil {
		return done, err
	}
	repair, err := later.plan(ctx, u.opts, s.Revision())
	if err != nil {
		return done, err
	}
	defer repair.Close()
	w.Spares = nil
	return w.Write(ctx, repair.Plan)
}

// awaitQuiet returns the source at a moment when no key has been deleted for a while. Errors: ErrStillDeleting.
func (s *Source) awaitQuiet(ctx context.Context) (*Source, error) {
	last, err := s.later(ctx)
	for waited := time.Duration(0); err == nil && waited < quietPatience; waited += quietTime {
		waits.Sleep(ctx, quietTime)
		after := last.Revision()
		if last, err = s.later(ctx); err != nil {
			break
		}
		err = last.watch(ctx, ChangesOptions{After: after, UpTo: last.Revision()}, func(c Change) error {
			if c.IsDelete() || kube.IsBeingDeleted(c.Value) {
				return errEnough
			}
			return nil
		})
		if !errors.Is(err, errEnough) {
			return last, err
		}
		err = nil
	}
	if err == nil {
		err = fmt.Errorf("after %v, %w", quietPatience, ErrStillDeleting)
	}
	return nil, err
}
