package compat

import (
	"context"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// awaitStatus repeats a Status call until the member that gave the response got lists want's alarms,
// or patience ends. It returns that member's last response. Status is local (etcd/MA2), so it can
// lack a change of alarms that another member has just acknowledged.
func (s *side) awaitStatus(ctx context.Context, want, got *answer) *answer {
	ctx, cancel := context.WithTimeout(ctx, s.patience)
	defer cancel()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	op := Op{Kind: Status, Request: &pb.StatusRequest{}}
	member := headerOf(got.message).GetMemberId()
	for member != 0 && !slices.Equal(statusAlarms(want), statusAlarms(got)) {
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

// statusAlarms returns the alarms of a Status response, sorted and with uniform spaces.
func statusAlarms(a *answer) (alarms []string) {
	status, _ := a.message.(*pb.StatusResponse)
	for _, text := range status.GetErrors() {
		if strings.Contains(text, "alarm:") {
			alarms = append(alarms, strings.Join(strings.Fields(text), " "))
		}
	}
	slices.Sort(alarms)
	return alarms
}
