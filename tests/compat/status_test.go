package compat

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// laggingAlarm responds as three members in turn. The first lists an alarm during the first lag calls.
type laggingAlarm struct {
	pb.MaintenanceClient
	calls, lag uint64
}

func (l *laggingAlarm) Status(context.Context, *pb.StatusRequest, ...grpc.CallOption) (*pb.StatusResponse, error) {
	response := &pb.StatusResponse{Header: &pb.ResponseHeader{ClusterId: 1, MemberId: 1 + l.calls%3, RaftTerm: 1}}
	if response.Header.MemberId == 1 && l.calls < l.lag {
		response.Errors = []string{"memberID:1 alarm:NOSPACE"}
	}
	l.calls++
	return response, nil
}

func TestAMembersStatusMayLagButMustCatchUp(t *testing.T) {
	for lag, differs := range map[uint64]bool{10: false, math.MaxUint64: true} {
		synctest.Test(t, func(t *testing.T) {
			r := &Runner{
				a:   &side{patience: time.Second, maint: &laggingAlarm{}},
				b:   &side{patience: time.Second, maint: &laggingAlarm{lag: lag}},
				ids: [2]serverIDs{{members: map[uint64]bool{}, most: 1}, {members: map[uint64]bool{}, most: 3}},
			}
			op := Op{Kind: Status, Request: &pb.StatusRequest{}}
			a, b := r.callBoth(t.Context(), op)
			if d := r.compareAnswers(t.Context(), op, a, b); (d != nil) != differs {
				t.Errorf("with a lag of %d calls, the difference is %v", lag, d)
			}
		})
	}
}
