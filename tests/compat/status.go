package compat

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// awaitStatus repeats a Status call until the member that gave the response got agrees with want,
// or patience ends. It returns that member's last response. Status is local (etcd/MA2), so it can
// lack a change of alarms that another member has just acknowledged.
func (s *side) awaitStatus(ctx context.Context, want, got *answer) *answer {
	ctx, cancel := context.WithTimeout(ctx, s.patience)
	defer cancel()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	op := Op{Kind: Status, Request: &pb.StatusRequest{}}
	member := headerOf(got.message).GetMemberId()
	for member != 0 && len(diffAnswers(op.Request, want, got)) > 0 {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return got
		}
		if next := s.call(ctx, op); headerOf(next.message).GetMemberId() == member {
			got = next
		}
	}
	return got
}
