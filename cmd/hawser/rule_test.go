package main

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// scriptedRules has the default rule and one of the prefix "/e/". Its answers after a change come from a script, whose last one repeats.
type scriptedRules struct {
	*fakeAdmin
	mu      sync.Mutex
	script  []*adminpb.RuleStatus
	request proto.Message
}

func (s *scriptedRules) ListRules(context.Context, *adminpb.ListRulesRequest) (*adminpb.ListRulesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	events := &adminpb.RuleStatus{}
	if s.request != nil {
		events = proto.CloneOf(s.script[0])
		s.script = s.script[min(1, len(s.script)-1):]
	}
	if events == nil {
		return &adminpb.ListRulesResponse{Stale: true}, nil
	}
	events.Rule = &adminpb.PlacementRule{Name: "events", Prefix: []byte("/e/"), Replicas: 3, Require: []string{"pool=a"}}
	return &adminpb.ListRulesResponse{Rules: []*adminpb.RuleStatus{{Rule: &adminpb.PlacementRule{Name: "default", Replicas: 5}, Broken: "unrelated"}, events}}, nil
}

func (s *scriptedRules) changed(request proto.Message) (*adminpb.PlacementChange, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.request = request
	return &adminpb.PlacementChange{Preview: &adminpb.PlacementPreview{
		CopiedBytes: 30 << 20, Before: &adminpb.FailuresSurvived{Nodes: 2, Zones: 1}, After: &adminpb.FailuresSurvived{Nodes: 1, Zones: 1},
		Nodes: []*adminpb.NodeData{{NodeId: 1, Name: "n1", BytesAfter: 30 << 20}, {NodeId: 2, Name: "n2"}},
	}}, nil
}

func (s *scriptedRules) SetRule(_ context.Context, r *adminpb.SetRuleRequest) (*adminpb.PlacementChange, error) {
	if r.Rule.Replicas == 1 && !r.AllowSingleCopy {
		return nil, risk.Check(risk.New(risk.AllowSingleCopy, false, "one copy is left"))
	}
	return s.changed(r)
}

func (s *scriptedRules) LabelNode(_ context.Context, r *adminpb.LabelNodeRequest) (*adminpb.PlacementChange, error) {
	return s.changed(r)
}

func (s *scriptedRules) run(t *testing.T, line string) (code int, output string) {
	s.fakeAdmin = newFakeAdmin()
	addr := listen(t, func(g *grpc.Server) { adminpb.RegisterAdminServer(g, s) })
	code, stdout, stderr := execute(t, "", strings.Fields(line+" --endpoints "+addr)...)
	return code, stdout + stderr
}

func TestRuleSetKeepsOnlyThePrefix(t *testing.T) {
	s := &scriptedRules{script: []*adminpb.RuleStatus{{}}}
	code, output := s.run(t, "rule set events --forbid a=1,b=2 --forbid c=3")
	const want = `Replaced rule events, which was: --prefix "/e/" --replicas 3 --require pool=a
To copy   30 MiB
Survives  1 node failure or 1 zone failure (before: 2 node failures or 1 zone failure)

NODE  DATA BEFORE  DATA AFTER
n1    0 B          30 MiB

The ranges obey rule events.
`
	sent := &adminpb.SetRuleRequest{Rule: &adminpb.PlacementRule{Name: "events", Prefix: []byte("/e/"), Forbid: []string{"a=1", "b=2", "c=3"}}}
	if code != 0 || output != want || !proto.Equal(s.request, sent) {
		t.Errorf("code %d, request %v, output:\n%s", code, s.request, output)
	}
	s = &scriptedRules{}
	if s.run(t, "rule set raw --prefix 00ff --key-format hex --dry-run"); string(s.request.(*adminpb.SetRuleRequest).Rule.Prefix) != "\x00\xff" {
		t.Errorf("a binary prefix: %v", s.request)
	}
}

func TestRuleSetWaitsUntilTheRuleIsMetOrStaysBroken(t *testing.T) {
	pending, broken := &adminpb.RuleStatus{PendingRanges: 2}, &adminpb.RuleStatus{PendingRanges: 2, Broken: "n4 is full"}
	for _, c := range []struct {
		flags  string
		script []*adminpb.RuleStatus
		code   int
		output string
	}{
		{"", []*adminpb.RuleStatus{pending, nil, broken, {}}, 0, "The ranges obey rule events."},
		{"--retry-for 50ms", []*adminpb.RuleStatus{pending, broken}, exitPrecondition, "rule events is broken: n4 is full"},
		{"--retry-for 50ms", []*adminpb.RuleStatus{nil}, exitNoAnswer, "the rules have changed"},
		{"--no-wait -o json", []*adminpb.RuleStatus{pending}, 0, `"state": "running"`},
		{"--dry-run", []*adminpb.RuleStatus{pending}, 0, "Nothing was changed."},
		{"--replicas 1", nil, exitNeedsConsent, "--allow-single-copy accepts this"},
		{"--replicas 1 --allow-single-copy -o json", []*adminpb.RuleStatus{{}}, 0, `"state": "done"`},
		{"--replicas 0", nil, exitUsage, "at least 1"},
	} {
		s := &scriptedRules{script: c.script}
		if code, output := s.run(t, "rule set events "+c.flags); code != c.code || !strings.Contains(output, c.output) || len(s.script) > 1 {
			t.Errorf("%s: code %d, %d answers left, output:\n%s", c.flags, code, len(s.script), output)
		}
	}
}

func TestNodeLabelSetsAndRemoves(t *testing.T) {
	s := &scriptedRules{}
	want := &adminpb.LabelNodeRequest{NodeId: 0xdef, Set: []string{"pool=a-"}, Remove: []string{"disk"}}
	if code, output := s.run(t, "node label n2 pool=a- disk-"); code != 0 || !proto.Equal(s.request, want) {
		t.Errorf("code %d, request %v, output:\n%s", code, s.request, output)
	}
	if code, output := new(scriptedRules).run(t, "node label n2 disk"); code != exitUsage {
		t.Errorf("code %d, output:\n%s", code, output)
	}
}

// labelledPods is a StatefulSet of two members, of which the first has the label pool=a.
type labelledPods struct{ *scriptedRules }

func (labelledPods) ListNodes(context.Context, *adminpb.ListNodesRequest) (*adminpb.ListNodesResponse, error) {
	return &adminpb.ListNodesResponse{Nodes: []*adminpb.NodeInfo{
		{NodeId: 1, PeerUrls: []string{"http://db-0.peers:2380"}}, {NodeId: 2, PeerUrls: []string{"http://db-1.peers:2380"}},
	}}, nil
}

func (labelledPods) ClusterStatus(context.Context, *adminpb.ClusterStatusRequest) (*adminpb.ClusterStatusResponse, error) {
	return &adminpb.ClusterStatusResponse{Quorum: true, Nodes: []*adminpb.NodeStatus{
		{NodeId: 1, Role: "voter", Alive: true, Labels: []string{"pool=a"}}, {NodeId: 2, Role: "voter", Alive: true},
	}}, nil
}

func TestHookSetsOnlyTheLabelsThatAreMissing(t *testing.T) {
	s := labelledPods{&scriptedRules{fakeAdmin: newFakeAdmin()}}
	addr := listen(t, func(g *grpc.Server) { adminpb.RegisterAdminServer(g, s) })
	succeeds(t, "statefulset reconcile --name=db --domain=peers --replicas=2 --label=0:pool=a --label=2:pool=c --endpoints="+addr)
	if s.request != nil {
		t.Errorf("needless: %v", s.request)
	}
	succeeds(t, "statefulset reconcile --name=db --domain=peers --replicas=2 --label=1:pool=b --endpoints="+addr)
	if want := (&adminpb.LabelNodeRequest{NodeId: 2, Set: []string{"pool=b"}}); !proto.Equal(s.request, want) {
		t.Errorf("got %v", s.request)
	}
}

func TestInitWritesLabels(t *testing.T) {
	t.Chdir(t.TempDir())
	refuses(t, "init . n1=10.0.0.1 --label n2:a=b", "none of the given nodes")
	refuses(t, "init . n1=10.0.0.1 --label a=b --label n1:a=c", "two values")
	succeeds(t, "init . n1=10.0.0.1 n2=10.0.0.2 --set label=site=x --label disk=nvme --label n2:zone=a:b")
	if output := succeeds(t, "init . n1=10.0.0.1 n3=10.0.0.3 --label pool=events"); !strings.Contains(output, "n1 exists and keeps its labels") {
		t.Error(output)
	}
	for node, want := range map[string]string{"n1": "site=x disk=nvme", "n2": "site=x disk=nvme zone=a:b", "n3": "site=x pool=events"} {
		if got := loadValid(t, "--config-file", node+"/hawser.yaml").Labels; !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%s has the labels %q", node, got)
		}
	}
}
