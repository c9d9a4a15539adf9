package tenantmove

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

const (
	// txnKeys bounds a transaction, which a worker of the store evaluates without a pause.
	txnKeys = 512
	// keptCheckpoints covers the batches that may be applied while a reader waits for its turn.
	keptCheckpoints = 64
	// The copy is compacted once it has written trimBytes.
	trimBytes = 1 << 20
)

// leaseSource is what a tenantWriter asks of its source, which may be lost.
type leaseSource interface {
	Revision(t *background.Task) (int64, error)
	TTLs(t *background.Task, ids []int64) ([]ingest.Lease, error)
}

// checkpoint says that the tenant's keys at the cluster's revision local are the source's at revision source.
type checkpoint struct{ source, local int64 }

// tenantWriter is one attempt at a tenant's import. Its keys, lease ids and revisions are the source's. It is safe for
// concurrent use. A write that has failed may still be applied, so the copy then takes no more.
type tenantWriter struct {
	move    *move
	state   *ingest.Cluster
	attempt uint64
	// onFailure is told of the first failed write.
	onFailure func(error)
	applied   atomic.Int64
	// untrimmed is about the size of the history that Trim would remove.
	untrimmed atomic.Int64

	mu          sync.Mutex
	checkpoints []checkpoint

	// turn guards the fields below.
	turn   background.Lock
	source leaseSource
	failed error
	leases map[int64]lease
	// written is the cluster's revision after the last write.
	written int64
	// ahead is a revision up to which the tenant may have changes: from an earlier attempt, or part of one revision.
	// Applying a change twice is harmless, so the copy is exact once it has come that far.
	ahead int64
}

// newWriter returns the writer that has just taken over the tenant's state. Open must precede any read or write.
func (g *move) newWriter(state *ingest.Cluster, taken *placementpb.FollowState, onFailure func(error)) *tenantWriter {
	c := &tenantWriter{move: g, state: state, attempt: taken.Writer, onFailure: onFailure, written: taken.CopiedAt}
	c.checkpoints = []checkpoint{{taken.Copied, taken.CopiedAt}}
	c.applied.Store(max(taken.Copied, 1))
	return c
}

// Revision returns the last revision that was applied.
func (c *tenantWriter) Revision() int64 { return c.applied.Load() }

// Checkpoint returns the point from which a later attempt can resume: FollowState.Copied and CopiedAt.
func (c *tenantWriter) Checkpoint() (source, local int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.checkpoints[len(c.checkpoints)-1]
	return last.source, last.local
}

// Open takes over the import, so that no write of an earlier attempt can follow.
func (c *tenantWriter) Open(t *background.Task, source leaseSource) error {
	return c.change(t, func() error {
		// In this order, the step cannot name an import that has followed the move.
		closed := c.move.tenant()
		current, err := c.state.Read(t)
		switch {
		case err != nil:
			return err
		case current.State.GetWriter() != c.attempt:
			return ingest.ErrDeposed
		case closed.GetImport() == nil:
			return unfit("the tenant's import has ended")
		}
		if err := c.step(t, closed, &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_BEGIN_IMPORT, NextAttempt: c.attempt}); err != nil {
			return err
		}
		c.source = source
		if c.ahead, err = source.Revision(t); err != nil {
			return err
		}
		return c.readLeases(t, closed)
	})
}

// step takes a step of the import that a tenant has open.
func (c *tenantWriter) step(t *background.Task, closed *placementpb.Tenant, step *placementpb.TenantChange) error {
	step.Tenant = &placementpb.Tenant{Id: closed.Id, Name: closed.Name, Import: closed.Import, SourceRevisions: step.Tenant.GetSourceRevisions()}
	res, err := ask(t, func(done func(*placementpb.AuthResult, error)) func() {
		return c.move.Sequencer.ChangeAuth(root, &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: step}}, done)
	})
	if err == nil && res.Refused {
		return &placementpb.AuthError{Refusal: res.Refusal, Message: res.Message}
	}
	return err
}

// inTurn runs f while no other task uses the copy.
func (c *tenantWriter) inTurn(t *background.Task, f func() error) error {
	release, err := c.turn.Take(t)
	if err != nil {
		return err
	}
	defer release()
	if c.failed != nil {
		return c.failed
	}
	return f()
}

// change is inTurn for writes.
func (c *tenantWriter) change(t *background.Task, f func() error) error {
	return c.inTurn(t, func() error {
		if c.failed = f(); c.failed != nil {
			c.onFailure(c.failed)
		}
		return c.failed
	})
}

// permitted calls f with the tenant and a permit that ends with this attempt. It repeats f after the errors that
// pass, all of which prove that nothing was applied.
func (c *tenantWriter) permitted(t *background.Task, f func(closed *placementpb.Tenant, permit uint64) error) error {
	return ingest.KeepTrying(t, func(time.Duration) (passes bool, _ error) {
		users := c.move.Users()
		closed := users.Tenants().ByID(c.move.id)
		if closed.GetImport().GetAttempt() != c.attempt || c.move.state().GetWriter() != c.attempt {
			return false, ingest.ErrDeposed
		}
		err := f(closed, users.Permit())
		return errors.Is(err, router.ErrStalePermit) || errors.Is(err, mvcc.ErrFutureRev) || errors.Is(err, admission.ErrOverloaded), err
	})
}

// Apply is ingest.Writer.Apply. It writes only the last change of a key, and keeps no revision whole.
func (c *tenantWriter) Apply(t *background.Task, events []*mvccpb.Event, through int64) error {
	return c.change(t, func() error {
		var complete, partial []importmark.Change
		last := through
		for _, e := range events {
			if last = max(last, e.Kv.ModRevision); last > through {
				partial = append(partial, importmark.ChangeOf(e.Kv))
			} else {
				complete = append(complete, importmark.ChangeOf(e.Kv))
			}
		}
		if err := c.cover(t, last); err != nil {
			return err
		}
		if err := c.write(t, complete, last); err != nil {
			return err
		}
		if through > c.Revision() {
			c.reach(through)
		}
		c.ahead = max(c.ahead, last)
		return c.write(t, partial, last)
	})
}

// reach notes that all changes up to a revision are written.
func (c *tenantWriter) reach(revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.applied.Store(revision); revision >= c.ahead {
		c.checkpoints = append(c.checkpoints[max(len(c.checkpoints)-keptCheckpoints, 0):], checkpoint{revision, c.written})
	}
}

// write commits changes, none of which is above a revision.
func (c *tenantWriter) write(t *background.Task, changes []importmark.Change, revision int64) error {
	if err := c.nameLeases(t, changes, revision); err != nil {
		return err
	}
	last := make(map[string]int, len(changes))
	for i, change := range changes {
		last[string(change.Key)] = i
	}
	loader := &tenancy.BulkLoader{MaxKeys: txnKeys, Commit: func(batch []importmark.Change) error { return c.commit(t, batch) }}
	for i, change := range changes {
		if last[string(change.Key)] != i {
			continue
		}
		if err := loader.Add(change); err != nil {
			return err
		}
	}
	return loader.Finish()
}

// commit writes one transaction, whose leases exist.
func (c *tenantWriter) commit(t *background.Task, changes []importmark.Change) error {
	if c.move.LowSpace() {
		return router.ErrNoSpace
	}
	if err := c.permitted(t, func(closed *placementpb.Tenant, permit uint64) error {
		target := tenancy.CutoverTarget(closed)
		txn, imported := target.Txn(changes)
		if err := target.Check(txn, imported); err != nil {
			return err
		}
		res, err := c.move.runAdmitted(t, closed, &mvcc.Request{Txn: txn, Import: imported, Permit: permit})
		if err == nil {
			c.written = max(c.written, res.Response().GetHeader().GetRevision())
		}
		return err
	}); err != nil {
		return fmt.Errorf("write the tenant's keys: %w", err)
	}
	for _, change := range changes {
		c.untrimmed.Add(int64(len(change.Key) + len(change.Value) + load.VersionWeight))
	}
	return nil
}

// Trim compacts the tenant at the checkpoint in its committed state, once that frees enough. No client can read
// the copy's history, and no later attempt needs what precedes that checkpoint.
func (c *tenantWriter) Trim(t *background.Task) error {
	state, written := c.move.state(), c.untrimmed.Load()
	if written < trimBytes || state.GetWriter() != c.attempt || state.CopiedAt == 0 {
		return nil
	}
	_, newest := c.Checkpoint()
	if err := c.state.Compact(t, &placementpb.CompactRequest{Tenant: c.move.id, Revision: state.CopiedAt}); err != nil {
		return err
	}
	if newest == state.CopiedAt {
		c.untrimmed.Add(-written)
	}
	return nil
}

// Range reads the copy as of a recent result of Revision. Unless the tenant keeps the source's mod revisions, the keys have none.
func (c *tenantWriter) Range(t *background.Task, r *pb.RangeRequest) (resp *pb.RangeResponse, err error) {
	err = c.inTurn(t, func() error {
		local, err := c.localRevision(r.Revision)
		if err != nil {
			return err
		}
		if resp, err = c.read(t, r, local); errors.Is(err, mvcc.ErrCompacted) {
			return fmt.Errorf("%w: its history is compacted past its checkpoint", errReload)
		}
		return err
	})
	return resp, err
}

// read is Range at a revision of the cluster, for a caller that has the turn.
func (c *tenantWriter) read(t *background.Task, r *pb.RangeRequest, local int64) (resp *pb.RangeResponse, err error) {
	err = c.permitted(t, func(closed *placementpb.Tenant, _ uint64) error {
		req := tenant.Of(closed).Request(&mvcc.Request{Range: r, Permit: placementpb.Unchecked})
		req.Range.Revision = local
		res, err := c.move.runAdmitted(t, closed, req)
		if err != nil {
			return err
		}
		resp = res.Range
		stored := resp.Kvs
		if err := tenant.Of(closed).Range(resp); err != nil {
			return err
		}
		for i, kv := range resp.Kvs {
			if kv.ModRevision = importmark.SourceOf(stored[i]); kv.ModRevision == 0 && closed.SourceRevisions {
				kv.ModRevision = -1 // An earlier move has left it, and it equals no version of the source.
			}
		}
		return nil
	})
	return resp, err
}

// localRevision returns where the cluster has the source's keys of a revision. 0 is the current revision.
func (c *tenantWriter) localRevision(source int64) (int64, error) {
	if source == c.Revision() && source >= c.ahead {
		return 0, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	at, ok := slices.BinarySearchFunc(c.checkpoints, source, func(p checkpoint, source int64) int { return cmp.Compare(p.source, source) })
	if !ok {
		return 0, fmt.Errorf("the tenant has no checkpoint at revision %d", source)
	}
	return c.checkpoints[at].local, nil
}
