package node

import (
	"context"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/host"
)

// yielding returns the source of a snapshot's chunks. That of a move pauses for clients and repairs.
func yielding(ctx context.Context, c *Core, o *host.OutgoingSnapshot) func([]byte) ([]byte, bool, error) {
	admission, move := c.Keyspace.Admission, isMove(c, o)
	var pause time.Duration
	return func(dst []byte) ([]byte, bool, error) {
		if !move {
			admission.Repairing()
			return o.Next(dst)
		}
		if pause > 0 {
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
		}
		began := time.Now()
		chunk, last, err := o.Next(dst)
		pause = admission.Yield(time.Since(began))
		return chunk, last, err
	}
}

// isMove reports whether a snapshot adds a replica to a range that has all its voters.
func isMove(c *Core, o *host.OutgoingSnapshot) bool {
	d := c.Ranges.Readers.Descriptor(o.Group)
	if d == nil {
		return false
	}
	voters := 0
	lacking := slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool {
		if !d.HasVoterOn(r.NodeId) {
			return false
		}
		voters++
		return r.ReplicaId == o.Replica || r.NodeId != c.NodeID && c.Cluster.Ranges.Silent(r.NodeId)
	})
	return !lacking && voters >= int(c.Members.List().GetHeader().GetReplicas())
}
