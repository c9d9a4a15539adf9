package past

import (
	"bytes"
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/rewrite"
	"github.com/hawser-kv/hawser/internal/tenancy/bulkload"
)

// writing is the stage in which an undo changes keys.
const writing backup.Stage = "writing"

// UndoOptions select the changes with To < revision <= Until.
type UndoOptions struct {
	To, Until int64
	// DeletedOnly brings back absent keys, and changes no others.
	DeletedOnly bool
	// AllowExposedKeys accepts that users might read keys from a backup that they never had access to.
	AllowExposedKeys bool
}

// Undo is a plan that puts keys back. The caller closes it.
type Undo struct {
	*rewrite.Plan
	s      *Source
	leases liveLeases
}

// PlanUndo is a three-way merge of the keys at To, at Until and at present: a key goes back to its state at To,
// unless it was written after Until. Errors: ErrNotKept.
func (s *Source) PlanUndo(ctx context.Context, opts UndoOptions) (*Undo, error) {
	u := &Undo{Plan: rewrite.NewPlan(s.newSorter()), s: s, leases: liveLeases{s: s}}
	if err := u.merge(ctx, opts); err != nil {
		_ = u.Close() // Only scratch space is at stake.
		return nil, err
	}
	return u, nil
}

// merge adds the steps. It compares only the changed keys if these are few, and otherwise all.
func (u *Undo) merge(ctx context.Context, opts UndoOptions) error {
	s, m := u.s, &stateMeter{progress: u.s.cfg.Progress}
	changed, few, err := s.changedIfFew(ctx, opts.To, opts.Until)
	if err != nil {
		return err
	}
	keysAt := func(revision int64, checkReaders bool) *cursor {
		if few {
			return newCursor(s.stateOf(ctx, changed, revision))
		}
		return newCursor(s.state(ctx, revision, m, checkReaders))
	}
	target := keysAt(opts.To, !opts.AllowExposedKeys)
	defer target.close()
	if target.err != nil {
		return target.err
	}
	mistake := keysAt(opts.Until, false)
	defer mistake.close()
	present, deletedLater := mistake, new(cursor)
	if opts.Until < s.Revision() && mistake.err == nil {
		present = keysAt(s.Revision(), false)
		defer present.close()
		deletedLater = newCursor(s.deleted(ctx, opts.Until, s.Revision()))
		defer deletedLater.close()
	}
	for key := []byte(nil); target.head != nil || mistake.head != nil; {
		if mistake.head == nil || target.head != nil && bytes.Compare(target.head.Key, mistake.head.Key) < 0 {
			key = append(key[:0], target.head.Key...)
		} else {
			key = append(key[:0], mistake.head.Key...)
		}
		k := keyStates{key: key, target: target.seek(key), mistake: mistake.seek(key), present: present.seek(key), deletedLater: deletedLater.seek(key) != nil}
		// A cursor that has failed looks like one without the key.
		if err := cmp.Or(target.err, mistake.err, present.err, deletedLater.err); err != nil {
			return err
		}
		if err := u.add(ctx, k, opts.DeletedOnly); err != nil {
			return err
		}
		if k.target != nil {
			target.advance()
		}
		if k.mistake != nil {
			mistake.advance()
		}
	}
	return cmp.Or(target.err, mistake.err)
}

// keyStates are one key at the three revisions of a merge. Each is nil if the key was absent.
type keyStates struct {
	key                      []byte
	target, mistake, present *mvccpb.KeyValue
	// deletedLater shows a later write that has left no version: the key was put, and deleted again.
	deletedLater bool
}

// sameContent ignores the revisions, which an undo cannot bring back.
func sameContent(a, b *mvccpb.KeyValue) bool {
	return (a == nil) == (b == nil) && a.GetLease() == b.GetLease() && bytes.Equal(a.GetValue(), b.GetValue())
}

func (u *Undo) add(ctx context.Context, k keyStates, deletedOnly bool) error {
	if sameContent(k.target, k.mistake) || sameContent(k.target, k.present) || deletedOnly && k.mistake != nil {
		return nil
	}
	step := rewrite.Step{Action: rewrite.Change, Key: k.key, Value: k.target.GetValue(), Lease: k.target.GetLease(), Seen: k.present.GetModRevision()}
	switch {
	case k.deletedLater || k.present.GetCreateRevision() != k.mistake.GetCreateRevision() || k.present.GetVersion() != k.mistake.GetVersion():
		step.Action = rewrite.WrittenLater
		return u.Add(step)
	case k.target == nil:
		step.Action = rewrite.Delete
	case k.present == nil:
		step.Action = rewrite.Create
	}
	if step.Lease != 0 {
		if live, err := u.leases.Usable(ctx, step.Lease); err != nil {
			return err
		} else if !live {
			step.Action = rewrite.LeaseEnded
		}
	}
	return u.Add(step)
}

// Write carries out the plan, as one revision if that fits. It leaves out the keys that were written since the plan.
func (u *Undo) Write(ctx context.Context) (rewrite.Result, error) {
	s := u.s
	w := rewrite.Writer{
		KV: pb.NewKVClient(s.cfg.Conn), Client: bulkload.Client{Timeout: s.cfg.Timeout}, Leases: &u.leases, Guarded: true, Whole: true,
		Progress: func(fraction float64) { s.cfg.Progress(writing, fraction) },
	}
	if u.Tally[rewrite.Create].Count > 0 {
		// No comparison can tell that an absent key was put and deleted again while the user read the preview.
		later := *s
		var err error
		if later.cluster, _, err = s.describe(ctx, s.Revision()); err != nil {
			return rewrite.Result{}, err
		}
		deleted := newCursor(later.deleted(ctx, s.Revision(), later.Revision()))
		defer deleted.close()
		w.Spares = func(key []byte) (bool, error) {
			found := deleted.seek(key) != nil
			return found, deleted.err
		}
	}
	return w.Write(ctx, u.Plan)
}
