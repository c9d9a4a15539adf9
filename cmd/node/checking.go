package node

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/check"
)

const (
	// checkCallTimeout bounds the calls of a check that read no data.
	checkCallTimeout = 10 * time.Second
	// hashTimeout allows for a paced scan of a range that was never split. A node that stops
	// answering pings fails the call earlier.
	hashTimeout = time.Hour
)

// Checker implements proxy.RangeChecker.
func (p placementAdmin) Checker() *check.Checker {
	return &check.Checker{Cluster: checkedCluster(p), RetryPause: 50 * time.Millisecond, Logger: p.core.log}
}

// checkedCluster implements check.Cluster.
type checkedCluster struct{ core *Core }

func (k checkedCluster) Lookup(key []byte) *rangepb.RangeDescriptor {
	return k.core.Router.Directory().Lookup(key)
}

func (k checkedCluster) Query(ctx context.Context, d *rangepb.RangeDescriptor) (*placementpb.QueryAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, checkCallTimeout)
	defer cancel()
	return ask(ctx, func(done func(*placementpb.QueryAnswer, error)) func() {
		return k.core.Client.Query(placementpb.Unchecked, []*placementpb.RangeEpoch{{RangeId: d.RangeId, Epoch: d.Epoch}}, done)
	})
}

func (k checkedCluster) Hash(ctx context.Context, node uint64, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error) {
	if r.ClusterId = k.core.ClusterID; node == k.core.NodeID {
		return nodesServer{core: k.core}.HashReplica(ctx, r)
	}
	resp := &placementpb.HashReplicaResponse{}
	return resp, k.call(ctx, node, placementpb.Nodes_HashReplica_FullMethodName, r, resp, hashTimeout)
}

func (k checkedCluster) MarkCorrupt(ctx context.Context, node uint64, r *placementpb.MarkCorruptRequest) error {
	if r.ClusterId = k.core.ClusterID; node == k.core.NodeID {
		_, err := nodesServer{core: k.core}.MarkCorrupt(ctx, r)
		return err
	}
	return k.call(ctx, node, placementpb.Nodes_MarkCorrupt_FullMethodName, r, &placementpb.MarkCorruptResponse{}, checkCallTimeout)
}

func (k checkedCluster) call(ctx context.Context, node uint64, method string, in, out proto.Message, timeout time.Duration) error {
	answered := make(chan error, 1)
	cancel := k.core.Cluster.Ranges.Call(node, method, in, out, timeout, func(err error) { answered <- err })
	defer context.AfterFunc(ctx, cancel)()
	return <-answered
}

// RaiseAlarm names member 0, as etcd does when it cannot tell which member is corrupt.
func (k checkedCluster) RaiseAlarm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, checkCallTimeout)
	defer cancel()
	_, _, err := k.core.Alarms.Change(ctx, pb.AlarmRequest_ACTIVATE, &pb.AlarmMember{Alarm: pb.AlarmType_CORRUPT})
	return err
}

var errNotSequencer = errors.New("this node is no longer the sequencer")

// checkPeriodically compares all replicas while this node is the sequencer. It rests for
// --corrupt-check-time between two passes.
func (n *Node) checkPeriodically() {
	if n.cfg.CorruptCheckTime <= 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		<-n.stopping
		cancel()
	}()
	for c := n.core; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(n.cfg.CorruptCheckTime):
		}
		if c.Meta.Leader() == c.NodeID && c.Version.Current() >= placementpb.Version2 {
			c.checkAll(ctx)
		}
	}
}

func (c *Core) checkAll(ctx context.Context) {
	began, outcomes := time.Now(), map[adminpb.RangeCheck_Outcome]int{}
	err := placementAdmin{c}.Checker().Run(ctx, []rangepb.Span{{}}, func(result *adminpb.RangeCheck, _ int) error {
		if outcomes[result.GetOutcome()]++; c.Meta.Leader() != c.NodeID {
			return errNotSequencer
		}
		return nil
	})
	c.log.Info("periodic corruption check ended", zap.Error(err), zap.Duration("took", time.Since(began)),
		zap.Int("consistent-ranges", outcomes[adminpb.RangeCheck_OUTCOME_CONSISTENT]),
		zap.Int("incomplete-ranges", outcomes[adminpb.RangeCheck_OUTCOME_INCOMPLETE]),
		zap.Int("corrupt-ranges", outcomes[adminpb.RangeCheck_OUTCOME_CORRUPT]+outcomes[adminpb.RangeCheck_OUTCOME_NO_MAJORITY]))
}
