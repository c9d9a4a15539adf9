package proxy

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// slowLearner refuses a promotion as not ready so many times, and then gives the final answer.
type slowLearner struct {
	fakeMembers
	learner  *placementpb.Node
	refusals int64
	final    placementpb.RefusalReason
	asked    atomic.Int64
}

func (l *slowLearner) Change(context.Context, *placementpb.MemberRequest) (*placementpb.MemberResult, error) {
	reason := l.final
	if l.asked.Add(1) <= l.refusals {
		reason = placementpb.RefusalReason_REFUSAL_REASON_LEARNER_NOT_READY
	}
	return &placementpb.MemberResult{Refused: reason != 0, Reason: reason, Nodes: &placementpb.NodeList{Nodes: []*placementpb.Node{l.learner}}}, nil
}

func TestPromotionWaitsBrieflyForAStartedLearner(t *testing.T) {
	started, unstarted := &placementpb.Node{NodeId: 2, Incarnation: []byte{1}}, &placementpb.Node{NodeId: 2}
	const never, notLearner = 1 << 30, placementpb.RefusalReason_REFUSAL_REASON_NOT_LEARNER
	for _, tc := range []struct {
		name                     string
		members                  *slowLearner
		requestTimeout, deadline time.Duration
		want                     error
	}{
		{"catches up", &slowLearner{learner: started, refusals: 3}, time.Hour, time.Minute, nil},
		{"not started", &slowLearner{learner: unstarted, refusals: 1}, time.Hour, time.Minute, rpctypes.ErrGRPCLearnerNotReady},
		{"stays behind", &slowLearner{learner: started, refusals: never}, 300 * time.Millisecond, time.Minute, rpctypes.ErrGRPCLearnerNotReady},
		{"short deadline", &slowLearner{learner: started, refusals: never}, time.Hour, 4 * time.Second, rpctypes.ErrGRPCLearnerNotReady},
		{"promoted by another call", &slowLearner{learner: started, refusals: 1, final: notLearner}, time.Hour, time.Minute, rpctypes.ErrGRPCMemberNotLearner},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Members, c.RequestTimeout = tc.members, tc.requestTimeout })
			ctx, cancel := context.WithTimeout(t.Context(), tc.deadline)
			defer cancel()
			if _, err := pb.NewClusterClient(dial(t, addr)).MemberPromote(ctx, &pb.MemberPromoteRequest{ID: 2}); !errors.Is(err, tc.want) {
				t.Errorf("got %v, want %v", err, tc.want)
			}
		})
	}
}
