package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// shrinkingCluster is the members n1, n2 and so on. Member i serves at 127.0.0.1, port 10*i.
type shrinkingCluster struct {
	adminpb.UnimplementedAdminServer
	pb.UnimplementedClusterServer

	mu       sync.Mutex
	nodes    []*adminpb.NodeStatus
	replicas uint32
	rules    []*adminpb.RuleStatus
	// drainError and removeErrors are the answers to those calls, the latter one after another.
	drainError   error
	removeErrors []error
	calls        []string
}

func serveShrinking(t *testing.T, members int, change func(*shrinkingCluster)) (*shrinkingCluster, string) {
	s := &shrinkingCluster{replicas: 3}
	for i := 1; i <= members; i++ {
		s.nodes = append(s.nodes, &adminpb.NodeStatus{NodeId: uint64(i), Name: fmt.Sprint("n", i), Role: "voter", Alive: true, Replicas: 1})
	}
	change(s)
	return s, listen(t, func(g *grpc.Server) {
		adminpb.RegisterAdminServer(g, s)
		pb.RegisterClusterServer(g, s)
	})
}

func (s *shrinkingCluster) ServerInfo(context.Context, *adminpb.ServerInfoRequest) (*adminpb.ServerInfoResponse, error) {
	return &adminpb.ServerInfoResponse{}, nil
}

func (s *shrinkingCluster) ListJobs(context.Context, *adminpb.ListJobsRequest) (*adminpb.ListJobsResponse, error) {
	return &adminpb.ListJobsResponse{Jobs: []*adminpb.JobInfo{{NodeId: 2, GroupsTotal: 9, GroupsDone: 2}}}, nil
}

func (s *shrinkingCluster) ClusterStatus(context.Context, *adminpb.ClusterStatusRequest) (*adminpb.ClusterStatusResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &adminpb.ClusterStatusResponse{Quorum: true, Nodes: slices.Clone(s.nodes), Rules: s.rules, ZoneFailuresSurvived: new(uint32(1)), Settings: &adminpb.ClusterSettings{Replicas: new(s.replicas)}}, nil
}

func (s *shrinkingCluster) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &pb.MemberListResponse{Members: each(s.nodes, func(n *adminpb.NodeStatus) *pb.Member {
		url := func(offset uint64) []string { return []string{fmt.Sprint("https://127.0.0.1:", 10*n.NodeId+offset)} }
		return &pb.Member{ID: n.NodeId, Name: n.Name, ClientURLs: url(0), PeerURLs: url(1), IsLearner: n.Role == "learner"}
	})}, nil
}

func (s *shrinkingCluster) DrainNode(context.Context, *adminpb.DrainNodeRequest) (*adminpb.JobProgress, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls = append(s.calls, "drain")
	return jobDone, s.drainError
}

func (s *shrinkingCluster) MemberRemove(_ context.Context, r *pb.MemberRemoveRequest) (_ *pb.MemberRemoveResponse, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls = append(s.calls, "remove")
	if len(s.removeErrors) > 0 {
		err, s.removeErrors = s.removeErrors[0], s.removeErrors[1:]
		return nil, err
	}
	s.nodes = slices.DeleteFunc(s.nodes, func(n *adminpb.NodeStatus) bool { return n.NodeId == r.ID })
	return &pb.MemberRemoveResponse{}, nil
}

func TestNodeRemoveDrainsOnlyWhatItCanAndAsksBeforeItShrinks(t *testing.T) {
	asItIs := func(*shrinkingCluster) {}
	noSpace := status.Error(codes.FailedPrecondition, "no space")
	for name, c := range map[string]struct {
		members      int
		change       func(*shrinkingCluster)
		flags        string
		code         int
		calls, wants string
	}{
		"a spare node":    {4, asItIs, "", 0, "drain remove", "Removed node n2."},
		"no spare node":   {3, asItIs, "", exitNeedsConsent, "", "survive 0 node failures instead of 1 node failure"},
		"accepted":        {3, asItIs, "--allow-fewer-failures", 0, "remove", ""},
		"the second last": {2, asItIs, "--allow-fewer-failures", exitNeedsConsent, "", "one copy"},
		"the last of a zone": {4, func(s *shrinkingCluster) {
			s.replicas, s.nodes[0].Zone, s.nodes[1].Zone, s.nodes[2].Zone, s.nodes[3].Zone = 5, "a", "b", "c", "d"
			s.nodes = append(s.nodes, &adminpb.NodeStatus{NodeId: 5, Role: "voter", Zone: "a"})
		}, "", exitNeedsConsent, "", "1 node failure or 0 zone failures instead of 2 node failures or 1 zone failure"},
		"a zone gets the quorum of the meta group": {5, func(s *shrinkingCluster) {
			for i, zone := range []string{"a", "a", "b", "b", "c"} {
				s.nodes[i].Zone = zone
			}
		}, "", exitNeedsConsent, "", "meta group"},
		"the second last of a rule": {4, func(s *shrinkingCluster) {
			s.replicas, s.nodes[0].Labels, s.nodes[1].Labels = 5, []string{"pool=x"}, []string{"pool=x"}
			s.rules = []*adminpb.RuleStatus{{Rule: &adminpb.PlacementRule{Name: "two", Prefix: []byte("/"), Replicas: 2, Require: []string{"pool=x"}}}}
		}, "", exitNeedsConsent, "", "one copy of the keys of rule two"},
		"a node that no rule needs": {4, func(s *shrinkingCluster) {
			s.replicas, s.nodes[1].Zone = 5, "a"
			s.rules = []*adminpb.RuleStatus{{Rule: &adminpb.PlacementRule{Name: "three", Prefix: []byte("/"), Replicas: 3, Forbid: []string{"zone=a"}}}}
		}, "", 0, "remove", ""},
		"a dead node":    {3, func(s *shrinkingCluster) { s.nodes[1].Alive = false }, "", 0, "remove", ""},
		"a learner":      {3, func(s *shrinkingCluster) { s.nodes[1].Role = "learner" }, "", 0, "remove", ""},
		"no such node":   {1, asItIs, "", exitNotFound, "", "no node n2"},
		"a failed drain": {4, func(s *shrinkingCluster) { s.drainError = noSpace }, "", exitPrecondition, "drain", "no space"},
		"drained, but a meta voter": {4, func(s *shrinkingCluster) {
			s.drainError, s.nodes[1].Draining, s.nodes[1].Replicas = noSpace, true, 0
		}, "", 0, "drain remove", ""},
		"a slow removal whose answer is lost": {4, func(s *shrinkingCluster) {
			s.removeErrors = []error{rpctypes.ErrGRPCUnhealthy, status.Error(codes.DeadlineExceeded, ""), rpctypes.ErrGRPCMemberNotFound}
		}, "", 0, "drain remove remove remove", "remove n2: 0%, 0 of 7 ranges"},
		"a dead node that a range needs": {3, func(s *shrinkingCluster) {
			s.nodes[1].Alive, s.removeErrors = false, []error{rpctypes.ErrGRPCUnhealthy}
		}, "--retry-for 1ms", exitPrecondition, "remove", "says which node to start or remove first"},
		"an unsafe removal": {4, func(s *shrinkingCluster) { s.removeErrors = []error{rpctypes.ErrGRPCUnhealthy} }, "--retry-for 1ms", exitPrecondition, "drain remove", "unhealthy cluster"},
	} {
		s, addr := serveShrinking(t, c.members, c.change)
		code, stdout, stderr := execute(t, "", strings.Fields("node remove n2 --endpoints "+addr+" "+c.flags)...)
		s.mu.Lock()
		if code != c.code || strings.Join(s.calls, " ") != c.calls || !strings.Contains(stdout+stderr, c.wants) {
			t.Errorf("%s: code %d, calls %v, output %s%s", name, code, s.calls, stdout, stderr)
		}
		s.mu.Unlock()
	}
}

func TestNodeRemoveUpdatesOnlyTheDirectoryOfItsCluster(t *testing.T) {
	own, other := filepath.Join(t.TempDir(), "own"), filepath.Join(t.TempDir(), "other")
	_, addr := serveShrinking(t, 5, func(*shrinkingCluster) {})
	run := func(dir string, wantCode int, args string) string {
		t.Helper()
		var out bytes.Buffer
		a := &app{stdout: &out, stderr: &out, environ: []string{"HAWSER_DIR=" + dir, "ETCDCTL_ENDPOINTS=" + addr}}
		if code := a.run(strings.Fields(args)); code != wantCode {
			t.Fatalf("%s: code %d, %s", args, code, &out)
		}
		return strings.Join(strings.Fields(out.String()), " ")
	}
	expect := func(text string, wants ...string) {
		t.Helper()
		for _, want := range wants {
			if !strings.Contains(text, want) {
				t.Errorf("no %q in %s", want, text)
			}
		}
	}
	run("", 0, "init "+own+" n1=127.0.0.1:10 n2=127.0.0.1:20 n3=127.0.0.1:30")
	run("", 0, "init "+own+" n4=127.0.0.1:40 n5=127.0.0.1:50")
	run("", 0, "init "+other+" n1=127.0.0.1:110 n5=127.0.0.1:150")

	run(own, exitUsage, "node remove n5 --dir "+other)
	expect(run(other, 0, "node remove n5"), "stays as it is", "Removed node n5")
	if list := run(other, 0, "cert list"); strings.Contains(list, "revoked") || !strings.Contains(list, "n5/peer.crt") {
		t.Errorf("the other cluster's certificates: %s", list)
	}

	// The run that removed n5 has not reached this directory, as after an interruption.
	expect(run(own, 0, "node remove n5 --keep-files"), "not a member", "Read operator/env")
	if _, err := os.Stat(filepath.Join(own, "n5", "peer.key")); err != nil {
		t.Error(err)
	}
	expect(run(own, 0, "node remove n1"), "n1/peer.crt: revoked", "n1/server.crt: revoked", "now in .removed/n1", "Copy the lists")
	expect(readText(t, filepath.Join(own, "operator/env")), "ETCDCTL_ENDPOINTS='https://127.0.0.1:20,https://127.0.0.1:30,https://127.0.0.1:40'\n")
	expect(run(own, 0, "node remove n1 -o json"), `"written": []`)
	if list := run(own, 0, "cert list"); strings.Count(list, "revoked") > 2 || strings.Contains(list, "file-missing") {
		t.Errorf("certificates: %s", list)
	}

	// A new node with the name and the address of a first one must join.
	run("", 0, "init "+own+" n1=127.0.0.1:10")
	expect(readText(t, filepath.Join(own, "n1/hawser.yaml")), "initial-cluster-state: existing", "https://127.0.0.1:41")
}

// ListNodes is asked for the proxies, of which there are none.
func (*shrinkingCluster) ListNodes(context.Context, *adminpb.ListNodesRequest) (*adminpb.ListNodesResponse, error) {
	return &adminpb.ListNodesResponse{}, nil
}
