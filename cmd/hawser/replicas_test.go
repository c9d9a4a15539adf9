package main

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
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
		{"replicas=3", "planner-off", 2, true},
		{"replicas=3", "too-few-voters", 2, true},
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

func TestDrainedNodesAreNoObstacleToReplicas(t *testing.T) {
	for _, c := range []struct {
		replicas uint32
		down     uint64
		obstacle bool
	}{{2, 3, false}, {2, 2, true}, {3, 3, true}} {
		st := &adminpb.ClusterStatusResponse{
			Settings: &adminpb.ClusterSettings{Replicas: &c.replicas},
			Nodes:    []*adminpb.NodeStatus{{NodeId: 1, Replicas: 1}, {NodeId: 2}, {NodeId: 3, Draining: true}},
			Problems: []*adminpb.Problem{{Kind: "node-down", NodeId: c.down}},
		}
		if got := replicationObstacle(st); (got != "") != c.obstacle {
			t.Errorf("%+v: obstacle %q", c, got)
		}
	}
}

func TestWaitForReplicasRetriesAndThenFails(t *testing.T) {
	for name, c := range map[string]struct {
		failures, members int
		left              uint64
		warns, fails      bool
	}{
		"a short outage":  {failures: 3, members: 3},
		"a lost server":   {failures: 1000, members: 3, fails: true},
		"a stall":         {members: 3, left: 1, fails: true},
		"too few members": {members: 2, left: 1, warns: true},
	} {
		bubble.Test(t, func(t *testing.T) {
			settings, err := parseSettings([]string{"replicas=3"})
			if err != nil {
				t.Fatal(err)
			}
			st := &adminpb.ClusterStatusResponse{Quorum: true, Settings: settings, UnderReplicatedRanges: c.left}
			for range c.members {
				st.Nodes = append(st.Nodes, nil)
			}
			calls := 0
			obstacle, err := awaitReplicas(t.Context(), io.Discard, func() (*adminpb.ClusterStatusResponse, error) {
				calls++
				if calls <= c.failures {
					return nil, failf(exitNoAnswer, "no answer")
				}
				return st, nil
			})
			if (obstacle != "") != c.warns || (err != nil) != c.fails {
				t.Errorf("%s: obstacle %q, error %v", name, obstacle, err)
			}
		})
	}
}
