package past

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/kube"
)

// writing is the stage in which an undo changes keys.
const writing backup.Stage = "writing"

// UndoOptions select the changes with To < revision <= Until.
type UndoOptions struct {
	To, Until int64
	// Deletion, unless zero, is that of the source's namespace. Its objects that existed when it began come back, and
	// so do those that were deleted between To and then.
	Deletion Deletion
	// DeletedOnly brings back absent keys with their last values, and changes no others.
	DeletedOnly bool
	// Selective undoes only the changes that Judge finds mistaken. A key goes back to what its last good change left.
	Selective bool
	Judge     func(*Change) Verdict
	// AllowExposedKeys accepts that users might read keys from a backup that they never had access to.
	AllowExposedKeys bool
	// AllowEncryptedObjects accepts a Kubernetes object that is not encrypted, although all others of its resource are.
	AllowEncryptedObjects bool
	// Resumes means that an earlier run was interrupted. The stand-ins that controllers have made since are no later writes.
	Resumes bool
	// NamesAll makes the tallies name every key.
	NamesAll bool
}

// Undo is a plan that puts keys back. The caller closes it.
type Undo struct {
	*online.Rewrite
	// CreatedLater counts the keys that come back although they did not exist at To.
	CreatedLater int64
	// Passing counts the objects without an owner that do not come back, because they existed neither at To nor when
	// the Deletion began. FirstPassing is the key of one.
	Passing      int64
	FirstPassing []byte
	// Commands are for the first of the keys that need kubectl, or for all with NamesAll. Obstacles say in the same
	// way why objects are unusable.
	Commands  []Command
	Obstacles []string

	s      *Source
	opts   UndoOptions
	leases liveLeases
	// servers has the API servers whose objects the plan has met, and served the answers of isServed.
	servers map[kube.Root]*apiServer
	served  map[kube.Root]bool
	// repair has no keys unless the plan stops a deletion that is going on.
	repair repair
}

// PlanUndo compares the keys as they should be with those at Until and at present. A key goes back unless it was
// written after Until. Errors: ErrNotKept.
func (s *Source) PlanUndo(ctx context.Context, opts UndoOptions) (*Undo, error) {
	return s.plan(ctx, opts, nil)
}

// plan is PlanUndo. With a repair, it takes only the keys that this covers.
func (s *Source) plan(ctx context.Context, opts UndoOptions, only *repair) (*Undo, error) {
	u := &Undo{Rewrite: online.NewRewrite(s.cfg.Space, opts.NamesAll), s: s, opts: opts, leases: liveLeases{s: s}, repair: repair{after: s.Revision()}}
	u.servers = map[kube.Root]*apiServer{}
	u.served = map[kube.Root]bool{}
	m := &merge{Undo: u, only: only, undeleted: map[int64]*keyCursor{}, held: s.newSorter()}
	defer m.held.Close()
	if err := m.run(ctx); err != nil {
		_ = u.Close() // Only scratch space is at stake.
		return nil, err
	}
	return u, nil
}

// ValueBefore returns the value that a step of the plan changes or deletes.
func (u *Undo) ValueBefore(ctx context.Context, step *online.Step) ([]byte, error) {
	if step.Seen == 0 {
		return nil, nil
	}
	found, err := u.s.Range(ctx, &pb.RangeRequest{Key: step.Key, Revision: u.s.Revision()})
	return append(found.GetKvs(), nil)[0].GetValue(), err
}

// Write carries out the plan. It leaves out the keys that were written since the plan. Errors: ErrStillDeleting.
func (u *Undo) Write(ctx context.Context) (online.RewriteResult, error) {
	s := u.s
	w := &online.Rewriter{
		KV: pb.NewKVClient(s.cfg.Conn), Timeout: s.cfg.Timeout, Leases: &u.leases, After: s.Revision(), Guarded: true, Whole: true,
		Progress: func(fraction float64) { s.cfg.Progress(writing, fraction) },
	}
	spares := online.SparesNone
	if u.Tally[online.ActionCreate].Count > 0 {
		// No comparison can tell that an absent key was put and deleted again while the user read the preview.
		later, err := s.later(ctx)
		if err != nil {
			return online.RewriteResult{}, err
		}
		var all cursors
		defer all.close()
		deleted := newCursor(&all, later.deleted(ctx, s.Revision(), later.Revision()))
		spares = func(key []byte) (bool, error) {
			found := seek(deleted, key) != nil
			return found, all.err
		}
	}
	done, err := w.Write(ctx, u.Rewrite, spares)
	if err != nil || len(u.repair.keys.Selectors) == 0 {
		return done, err
	}
	return u.writeRepair(ctx, w, done)
}
