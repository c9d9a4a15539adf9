package tenantmove

import (
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// lostSource has no leases, so one that only the checkpoint's keys need gets the shortest TTL.
type lostSource struct{}

func (lostSource) Revision(*background.Task) (int64, error)               { return 0, nil }
func (lostSource) TTLs(*background.Task, []int64) ([]ingest.Lease, error) { return nil, nil }

// KeepsCheckpoint reports whether no compaction has removed the checkpoint of a move. It changes nothing.
func (n *Node) KeepsCheckpoint(t *background.Task, closed *placementpb.Tenant, state *placementpb.FollowState) (bool, error) {
	req := tenant.Of(closed).Request(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte{0}}, Permit: placementpb.Unchecked})
	req.Range.Revision = state.CopiedAt
	_, err := n.runAdmitted(t, closed, req)
	if errors.Is(err, mvcc.ErrCompacted) {
		return false, nil
	}
	return true, err
}

// Settle takes the place of Open before a forced promotion. It returns the tenant to its checkpoint, because later
// changes may be parts of revisions, and raises the cluster's revision above a ceiling. If a compaction has removed
// the checkpoint, the keys stay as they are and exact is false.
func (c *tenantWriter) Settle(t *background.Task, ceiling int64) (exact bool, _ error) {
	if err := c.Open(t, lostSource{}); err != nil {
		return false, err
	}
	err := c.change(t, func() error {
		if err := c.permitted(t, func(closed *placementpb.Tenant, _ uint64) error {
			return c.step(t, closed, &placementpb.TenantChange{
				Action: placementpb.TenantChange_ACTION_LOAD_IMPORT, SourceRevision: ceiling, Tenant: &placementpb.Tenant{SourceRevisions: closed.SourceRevisions},
			})
		}); err != nil {
			return err
		}
		copied, local := c.Checkpoint()
		loader := c.replacer(t, copied)
		if _, err := c.listing(t, local).Seek(nil, func(kv *mvccpb.KeyValue) error { return loader.Add(importmark.ChangeOf(kv)) }); err != nil {
			return err
		}
		return loader.Finish()
	})
	if errors.Is(err, mvcc.ErrCompacted) {
		return false, nil
	}
	return true, err
}
