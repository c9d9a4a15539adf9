package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ruleRig stands for everything around a ruleService, whose caller is root.
type ruleRig struct {
	denyAll
	members *placementpb.NodeList
	asked   *placementpb.PlacementRequest
	result  *placementpb.PlacementResult
	err     error
}

func (*ruleRig) CheckRoot(context.Context) error                      { return nil }
func (*ruleRig) AsRoot(_ context.Context, f func(uint64) error) error { return f(1) }
func (r *ruleRig) List() *placementpb.NodeList                        { return r.members }

func (r *ruleRig) Ask(_ context.Context, request *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	r.asked = request
	return r.result, r.err
}

func (*ruleRig) Usage(context.Context, *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
	return &adminpb.UsageResponse{Root: &adminpb.UsageEntry{Bytes: 77}}, nil
}

func (r *ruleRig) service() *ruleService {
	return &ruleService{access: r, members: r, usage: r, planner: &plannerClient{access: r, cluster: r, members: r, requestTimeout: time.Minute}}
}

func TestRisksOfARuleAreRefusedOrShown(t *testing.T) {
	rig := &ruleRig{members: &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1, Name: "n1"}}}, result: &placementpb.PlacementResult{
		Outcome: placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE,
		Preview: &placementpb.Preview{CopiedBytes: 5, Holdings: []*placementpb.Holding{{NodeId: 1, BytesAfter: 5}}},
		Risks:   []*placementpb.Risk{{Flag: string(risk.AllowFewerFailures)}, {Flag: string(risk.AllowSingleCopy)}},
	}}
	request := &adminpb.SetRuleRequest{Rule: &adminpb.PlacementRule{Name: "a", Prefix: []byte("/a/"), Require: []string{"k=2", "k=1", "k=2"}}, DryRun: true, AllowFewerFailures: true}
	change, err := rig.service().SetRule(t.Context(), request)
	if p := change.GetPreview(); err != nil || len(p.Risks) != 1 || p.Risks[0].Flag != string(risk.AllowSingleCopy) || p.Nodes[0].Name != "n1" || p.CopiedBytes != 5 {
		t.Errorf("a dry run: %v, %v", change, err)
	}
	if a := rig.asked; fmt.Sprint(a.DryRun, a.Accepted, a.PrefixBytes, placementpb.FormatLabels(a.Rule.Require)) != "true [allow-fewer-failures] 77 [k=1 k=2]" {
		t.Errorf("the sequencer was asked %v", a)
	}
	rig.result.Outcome = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_RISKY
	if _, err := rig.service().RemoveRule(t.Context(), &adminpb.RemoveRuleRequest{Name: "a"}); !risk.Needs(status.Convert(err).Err(), risk.AllowSingleCopy) {
		t.Errorf("a risky removal: %v", err)
	}
}

func TestBadRulesAndLabelsNeverReachTheSequencer(t *testing.T) {
	rig, prefix := &ruleRig{}, []byte("/a/")
	check := func(what any, err error) {
		if status.Code(err) != codes.InvalidArgument || len(err.Error()) > 1000 || rig.asked != nil {
			t.Errorf("%.200s: %.2000v", fmt.Sprint(what), err)
		}
	}
	var many []string
	for i := range 1000 {
		many = append(many, fmt.Sprintf("k%d=v", i))
	}
	for _, rule := range []*adminpb.PlacementRule{
		nil, {Name: "a"}, {Name: "a b", Prefix: prefix}, {Name: "default", Prefix: prefix}, {Name: "a", Prefix: prefix, Replicas: 8},
		{Name: "a", Prefix: make([]byte, 1<<20)}, {Name: "default", Forbid: []string{"k"}}, {Name: "default", Leader: many},
	} {
		_, err := rig.service().SetRule(t.Context(), &adminpb.SetRuleRequest{Rule: rule})
		check(rule.GetName(), err)
	}
	for _, r := range []*adminpb.LabelNodeRequest{
		{}, {Set: []string{"k="}}, {Set: []string{"k=1", "k=2"}}, {Set: []string{"a=1,b=2"}}, {Set: []string{"k=1"}, Remove: []string{"k"}},
		{Remove: []string{"k=1"}}, {Set: many}, {Remove: slices.Repeat([]string{"k"}, 1_000_000)},
	} {
		_, err := rig.service().LabelNode(t.Context(), r)
		check(r.Set, err)
	}
}

func TestRulesAreListedWithoutASequencer(t *testing.T) {
	v := ruledView()
	v.nodes.Header.Replicas = 3
	rig := &ruleRig{members: v.nodes, err: status.Error(codes.Unavailable, "no leader")}
	list, err := rig.service().ListRules(t.Context(), &adminpb.ListRulesRequest{})
	if err != nil || !list.Stale || len(list.Rules) != 2 || list.Rules[0].Rule.Replicas != 3 || string(list.Rules[1].Rule.Prefix) != "/secret/" {
		t.Errorf("%v, %v", list, err)
	}
}

func TestRulesAreNoClusterSetting(t *testing.T) {
	with := clusterSettings(3, ruledView().nodes.Header.Settings)
	if without := clusterSettings(3, nil); !proto.Equal(with, without) || with.ProtoReflect().Descriptor().Fields().ByName("rules") != nil {
		t.Errorf("copySettings copies the rules: %v", with)
	}
}

// ruledView has nodes 1 to 3 with range 1, and nodes 4 to 6 in a pool with range 2, whose rule is the second.
func ruledView() *clusterView {
	v := healthyView(6, auto, []uint64{1, 2, 3}, []uint64{4, 5, 6})
	pool := []*placementpb.Label{{Key: "pool", Value: "x"}}
	rules := []*placementpb.Rule{{Name: "default", Forbid: pool}, {Name: "x", Prefix: []byte("/secret/"), Replicas: 3, Require: pool}}
	v.nodes.Header = &placementpb.MembershipHeader{Settings: &placementpb.Settings{Rules: &placementpb.Rules{Rules: rules}}}
	for _, rule := range rules {
		v.planner.Rules = append(v.planner.Rules, &placementpb.RuleStatus{Rule: rule})
	}
	for _, n := range v.nodes.Nodes[3:] {
		n.Labels = pool
	}
	v.ranges[0].End, v.ranges[1].Start = rules[1].Prefix, rules[1].Prefix
	v.metaVoters = []uint64{1, 2, 3, 4, 5}
	return v
}

func TestStatusJudgesEachRangeByItsRule(t *testing.T) {
	replicas := func(asked uint32, present int) func(*clusterView) {
		return func(v *clusterView) {
			v.nodes.Rules().Named("x").Replicas = asked
			v.ranges[1].Replicas = v.ranges[1].Replicas[:present]
		}
	}
	for name, c := range map[string]struct {
		zones  string
		change func(*clusterView)
		want   string
	}{
		"auto counts the admitted members": {"------", replicas(3, 3), "healthy 1/1 under=0"},
		"a single copy by consent":         {"abcabc", replicas(1, 1), "healthy 0/0 under=0"},
		"a replica is missing":             {"------", replicas(3, 2), "degraded 0/1 under=1 ranges-under-replicated (hawser job list)"},
		"a pool in one zone":               {"abcddd", replicas(3, 3), "healthy 1/1 under=0"},
		"a pool that has lost a zone":      {"abcdde", replicas(3, 3), "degraded 1/1 under=0 zone-holds-quorum (hawser node list)"},
		"too few members are admitted": {"------", func(v *clusterView) {
			replicas(5, 3)(v)
			v.planner.Rules[1].Broken = "only 3 members match"
		}, "degraded 1/1 under=1 rule-broken (hawser rule list)"},
	} {
		v := ruledView()
		setZones(v, c.zones)
		c.change(v)
		whole := v.status()
		v.hideKeys()
		hidden := v.status()
		if summaryOf(whole) != c.want || summaryOf(hidden) != c.want {
			t.Errorf("%s: root sees %q, an operator %q, want %q", name, summaryOf(whole), summaryOf(hidden), c.want)
		}
		if !strings.Contains(whole.String(), "secret") || strings.Contains(hidden.String(), "secret") {
			t.Errorf("%s: root sees the rules %v, an operator %v", name, whole.Rules, hidden.Rules)
		}
	}
}
