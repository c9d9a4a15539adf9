package compat

import (
	"context"
	"math"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// laggingAlarm responds as three members in turn. The first lists the error during the first lag calls.
type laggingAlarm struct {
	pb.MaintenanceClient
	calls, lag uint64
	errorText  string
}

func (l *laggingAlarm) Status(context.Context, *pb.StatusRequest, ...grpc.CallOption) (*pb.StatusResponse, error) {
	response := &pb.StatusResponse{Header: &pb.ResponseHeader{ClusterId: 1, MemberId: 1 + l.calls%3, RaftTerm: 1}}
	if response.Header.MemberId == 1 && l.calls < l.lag {
		response.Errors = []string{l.errorText}
	}
	l.calls++
	return response, nil
}

func TestAMembersStatusMayLagButMustCatchUp(t *testing.T) {
	const alarm = "memberID:1 alarm:NOSPACE"
	for _, c := range []struct {
		errorText string
		lag       uint64
		differs   bool
	}{{alarm, 10, false}, {alarm, math.MaxUint64, true}, {"etcdserver: no leader", 10, true}} {
		bubble.Test(t, func(t *testing.T) {
			r := &Runner{
				a:   &side{patience: time.Second, maint: &laggingAlarm{}},
				b:   &side{patience: time.Second, maint: &laggingAlarm{lag: c.lag, errorText: c.errorText}},
				ids: [2]serverIDs{{members: map[uint64]bool{}, most: 1}, {members: map[uint64]bool{}, most: 3}},
			}
			op := Op{Kind: Status, Request: &pb.StatusRequest{}}
			a, b := r.callBoth(t.Context(), op)
			if d := r.compareAnswers(t.Context(), op, a, b); (d != nil) != c.differs {
				t.Errorf("with %q for %d calls, the difference is %v", c.errorText, c.lag, d)
			}
		})
	}
}
