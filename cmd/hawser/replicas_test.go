package main

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// replicating is a cluster that finishes one range between two calls for its status.
type replicating struct {
	*fakeAdmin
	left    atomic.Int64
	problem string
}

func (s *replicating) SetSettings(_ context.Context, r *adminpb.SetSettingsRequest) (*adminpb.SettingsResponse, error) {
	return &adminpb.SettingsResponse{Settings: r.Settings}, nil
}

func (s *replicating) ClusterStatus(context.Context, *adminpb.ClusterStatusRequest) (*adminpb.ClusterStatusResponse, error) {
	return &adminpb.ClusterStatusResponse{Quorum: true, UnderReplicatedRanges: uint64(s.left.Add(-1)), Problems: []*adminpb.Problem{{Kind: s.problem}}}, nil
}

func TestSettingReplicasWaitsForThem(t *testing.T) {
	for _, c := range []struct {
		args, problem string
		left          int64
		warns         bool
	}{
		{"replicas=3", "ranges-under-replicated", 0, false},
		{"replicas=3", "node-down", 2, true},
		{"replicas=3 --no-wait", "", 3, false},
		{"planner=on", "", 3, false},
	} {
		s := &replicating{fakeAdmin: newFakeAdmin(), problem: c.problem}
		s.left.Store(3)
		addr := listen(t, func(g *grpc.Server) { adminpb.RegisterAdminServer(g, s) })
		code, _, stderr := execute(t, "", strings.Fields("cluster set --endpoints "+addr+" "+c.args)...)
		if code != 0 || s.left.Load() != c.left || strings.Contains(stderr, "may still lack replicas") != c.warns {
			t.Errorf("%+v: exit code %d with %d ranges left: %s", c, code, s.left.Load(), stderr)
		}
	}
}
