package online

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
)

const (
	// A plan that takes several transactions has these bounds for each, so that other clients wait little.
	partKeys  = 100
	partBytes = 256 << 10
	// leaseAttempts bounds the transactions in a row that miss a lease which seemed usable.
	leaseAttempts = 4
)

// RewriteLeases decides what happens to keys with a lease.
type RewriteLeases interface {
	// Usable reports whether a key can be put with a lease. It may grant the lease.
	Usable(ctx context.Context, id int64) (bool, error)
	// Forget is called when a lease that was usable has ended.
	Forget()
}

// Rewriter carries out plans. It makes no concurrent calls of its RewriteLeases and functions.
type Rewriter struct {
	KV pb.KVClient
	// Timeout bounds each try of a request.
	Timeout time.Duration
	Leases  RewriteLeases
	// After is a revision that the cluster had reached before the first write.
	After int64
	// Guarded writes a key only if it still has the mod revision that the plan saw. Such a write is
	// repeated if its answer is lost.
	Guarded bool
	// ForceLarge writes a key even if it is too large for a transaction. Its guard is then a separate read.
	ForceLarge bool
	// Whole writes the keys that are no Kubernetes objects as one revision, if the server accepts that.
	Whole bool
	// Progress is told the finished fraction of a plan that takes several transactions.
	Progress func(fraction float64)

	// mu is held by whoever writes, except while it waits for the server.
	mu     sync.Mutex
	plan   *Rewrite
	done   int64
	result RewriteResult
	// followsWrites is set if an earlier plan has written, and so may have brought back a namespace or an owner.
	followsWrites bool
	// conflicts has the keys of the objects that the result counts as such.
	conflicts map[string]bool
	orphans   orphans
}

// RewriteResult is what a Rewriter has done, also after an error.
type RewriteResult struct {
	// Tally has the steps that were to write, by what became of them.
	Tally Tally
	// Revisions counts the writes that changed something, which have the revisions from First to Last.
	Revisions, First, Last int64
	// StandIns counts the objects that Kubernetes' controllers had made in place of those that were about to come back.
	// The writer has deleted them.
	StandIns int64
	// Begun is true once a write may have been sent. One that failed may still have been applied.
	Begun bool
}

// wrote records a write whose revision is from first to last.
func (r *RewriteResult) wrote(first, last int64) {
	if r.Revisions++; r.First == 0 || first < r.First {
		r.First = first
	}
	r.Last = max(r.Last, last)
}

// Spares is asked for each write in key order, and reports a Conflict that no guard would notice.
type Spares func(key []byte) (bool, error)

// SparesNone is the Spares of a plan whose guards suffice.
func SparesNone([]byte) (bool, error) { return false, nil }

// Write carries out the steps that write: Kubernetes' objects in waves, after all other keys in key order.
// The result includes that of earlier plans.
func (w *Rewriter) Write(ctx context.Context, p *Rewrite, spares Spares) (RewriteResult, error) {
	w.plan, w.done, w.orphans = p, 0, newOrphans()
	w.followsWrites = w.result.First != 0
	p.objects.markOwners()
	objects := &waves{objects: &p.objects, sorter: scratch.NewSorter(p.space, scratch.DefaultSortBytes), settles: map[uint32]bool{}}
	defer objects.sorter.Close()
	err := w.writeKeys(ctx, objects, spares)
	if err == nil {
		err = w.writeObjects(ctx, objects)
	}
	if err == nil {
		err = w.deleteOrphans(ctx)
	}
	return w.result, err
}

// writeKeys carries out the plan's steps, except that it adds those of objects to the waves.
func (w *Rewriter) writeKeys(ctx context.Context, objects *waves, spares Spares) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	whole := w.Whole && w.plan.plain.fits()
	var batch []Step
	var batchBytes int
	flush := func() error {
		conflicts, err := w.commit(ctx, batch)
		for _, s := range conflicts {
			w.tally(Conflict, s.Key)
		}
		w.advance(len(batch))
		batch, batchBytes = batch[:0], 0
		return err
	}
	err := w.plan.Each(func(s Step) error {
		if !s.Action.Writes() {
			return nil
		}
		if spared, err := w.spare(&s, spares); spared || err != nil {
			return err
		}
		if s.IsObject() {
			return objects.add(&s)
		}
		size := 2*len(s.Key) + len(s.Value) // Its comparison repeats the key.
		if !whole && len(batch) > 0 && (len(batch) == partKeys || batchBytes+size > partBytes) {
			if err := flush(); err != nil {
				return err
			}
		}
		s.Key, s.Value = bytes.Clone(s.Key), bytes.Clone(s.Value)
		batch = append(batch, s)
		batchBytes += size
		return nil
	})
	if err != nil {
		return err
	}
	return flush()
}

// tally records what became of a key. A write replaces the conflict of an earlier plan.
func (w *Rewriter) tally(action Action, key []byte) {
	if action.Writes() && w.conflicts[string(key)] {
		delete(w.conflicts, string(key))
		w.result.Tally.remove(Conflict, key)
	}
	w.result.Tally.add(action, key, w.plan.namesAll)
}

// advance reports that some more steps are finished, unless they are the last.
func (w *Rewriter) advance(steps int) {
	if w.done += int64(steps); w.done > 0 && w.done < w.plan.Tally.Writes() {
		w.Progress(float64(w.done) / float64(w.plan.Tally.Writes()))
	}
}

// spare reports whether a step is left out, because of a conflict that its guard would not notice.
func (w *Rewriter) spare(s *Step, spares Spares) (spared bool, err error) {
	if !s.object.isEnding {
		spared, err = spares(s.Key)
	}
	if spared && s.IsObject() {
		w.objectConflict(s.Key)
	} else if spared {
		w.tally(Conflict, s.Key)
	}
	return spared, err
}

// commit writes steps in one transaction, or in halves if they exceed the server's limits. It returns those
// whose guards have failed, and tallies the others.
func (w *Rewriter) commit(ctx context.Context, steps []Step) (conflicts []Step, _ error) {
	steps, o, err := w.withLeases(ctx, steps, w.transact)
	switch half := len(steps) / 2; {
	case !tenancy.ExceedsLimits(err):
	case half > 0:
		if conflicts, err = w.commit(ctx, steps[:half]); err != nil {
			return conflicts, err
		}
		more, err := w.commit(ctx, steps[half:])
		return append(conflicts, more...), err
	case !w.ForceLarge:
		w.tally(TooLarge, steps[0].Key)
		return nil, nil
	default:
		if steps, o, err = w.withLeases(ctx, steps, w.writeAlone); tenancy.ExceedsLimits(err) {
			return nil, fmt.Errorf("key %.200q is too large for the cluster; raise its --max-request-bytes: %v", steps[0].Key, err)
		}
	}
	for i, applied := range o {
		if applied {
			w.tally(steps[i].Action, steps[i].Key)
		} else if w.Guarded && err == nil {
			conflicts = append(conflicts, steps[i])
		}
	}
	return conflicts, err
}

// withLeases sends the steps whose leases are usable, and returns them. It tries again if one ends in between.
func (w *Rewriter) withLeases(ctx context.Context, steps []Step, send func(context.Context, []Step) (outcome, error)) ([]Step, outcome, error) {
	for try := 1; len(steps) > 0; try++ {
		w.result.Begun = true
		usable := make([]Step, 0, len(steps))
		for _, s := range steps {
			ok, err := s.Lease == 0, error(nil)
			if !ok {
				ok, err = w.Leases.Usable(ctx, s.Lease)
			}
			switch {
			case err != nil:
				return nil, nil, err
			case ok:
				usable = append(usable, s)
			case s.IsObject():
				w.tally(Expired, s.Key)
			default:
				w.tally(LeaseEnded, s.Key)
				try = 1
			}
		}
		if steps = usable; len(steps) == 0 {
			break
		}
		if o, err := send(ctx, steps); try == leaseAttempts || rpctypes.Error(err) != rpctypes.ErrLeaseNotFound {
			return steps, o, err
		}
		w.Leases.Forget()
	}
	return nil, nil, nil
}
