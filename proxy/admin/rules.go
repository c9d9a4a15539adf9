package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ruleService shows and changes the placement rules, and the labels that they name.
type ruleService struct {
	access  Access
	planner *plannerClient
	members memberList
	usage   usageSource
}

// usageSource measures the keys under a prefix.
type usageSource interface {
	Usage(context.Context, *adminpb.UsageRequest) (*adminpb.UsageResponse, error)
}

// SetRule creates or replaces a rule.
func (s *ruleService) SetRule(ctx context.Context, r *adminpb.SetRuleRequest) (*adminpb.PlacementChange, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	rule, err := parseRule(r.Rule)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "hawser: %v", err)
	}
	return s.change(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_SET_RULE, Rule: rule, DryRun: r.DryRun, Accepted: acceptedRisks(r),
		PrefixBytes: s.prefixBytes(ctx, rule.Prefix),
	})
}

// prefixBytes measures a prefix for the preview, or returns 0. It may fail, because a rule may be the cure of an outage.
func (s *ruleService) prefixBytes(ctx context.Context, prefix []byte) uint64 {
	if len(prefix) == 0 {
		return 0
	}
	ctx, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	usage, _ := s.usage.Usage(ctx, &adminpb.UsageRequest{Prefix: prefix})
	return uint64(max(0, usage.GetRoot().GetBytes()))
}

// RemoveRule gives a rule's keys back to the rule of the next shorter prefix.
func (s *ruleService) RemoveRule(ctx context.Context, r *adminpb.RemoveRuleRequest) (*adminpb.PlacementChange, error) {
	return s.change(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_REMOVE_RULE, Rule: &placementpb.Rule{Name: r.Name}, DryRun: r.DryRun, Accepted: acceptedRisks(r),
	})
}

// LabelNode sets and removes labels of a member.
func (s *ruleService) LabelNode(ctx context.Context, r *adminpb.LabelNodeRequest) (*adminpb.PlacementChange, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	changes, err := labelChanges(r.Set, r.Remove)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "hawser: %v", err)
	}
	return s.change(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_LABEL, NodeId: r.NodeId, Labels: changes, DryRun: r.DryRun, Accepted: acceptedRisks(r),
	})
}

func (s *ruleService) change(ctx context.Context, r *placementpb.PlacementRequest) (*adminpb.PlacementChange, error) {
	result, err := s.planner.ask(ctx, r)
	if err != nil {
		return nil, err
	}
	return &adminpb.PlacementChange{Preview: s.planner.preview(r, result)}, nil
}

// ListRules returns the rules with their progress. Without a sequencer it returns the last known, without figures.
func (s *ruleService) ListRules(ctx context.Context, _ *adminpb.ListRulesRequest) (*adminpb.ListRulesResponse, error) {
	hideKeys, err := checkViewer(ctx, s.access)
	if err != nil {
		return nil, err
	}
	asking, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	planner, err := s.planner.read(asking, false)
	if code := status.Code(err); code != codes.OK && code != codes.Unavailable && code != codes.DeadlineExceeded {
		return nil, err
	}
	return &adminpb.ListRulesResponse{Rules: ruleStatuses(planner, s.members.List(), hideKeys), Stale: err != nil}, nil
}

// ruleStatuses returns the rules by the planner's status or, if that is nil, by a server's own list of the members.
func ruleStatuses(planner *placementpb.PlacementStatus, members *placementpb.NodeList, hideKeys bool) (statuses []*adminpb.RuleStatus) {
	for _, s := range planner.GetRules() {
		statuses = append(statuses, &adminpb.RuleStatus{
			Rule: formatRule(s.Rule, hideKeys), Ranges: s.Ranges, Bytes: s.Bytes, Nodes: s.Nodes,
			PendingRanges: s.PendingRanges, PendingBytes: s.PendingBytes, Broken: s.Broken,
		})
	}
	if planner == nil {
		for _, rule := range members.Rules().All() {
			statuses = append(statuses, &adminpb.RuleStatus{Rule: formatRule(rule, hideKeys)})
		}
		statuses[0].Rule.Replicas = members.GetHeader().GetReplicas()
	}
	return statuses
}

func formatRule(r *placementpb.Rule, hideKeys bool) *adminpb.PlacementRule {
	rule := &adminpb.PlacementRule{
		Name: r.GetName(), Prefix: r.GetPrefix(), Replicas: r.GetReplicas(),
		Require: placementpb.FormatLabels(r.GetRequire()), Forbid: placementpb.FormatLabels(r.GetForbid()), Leader: placementpb.FormatLabels(r.GetLeader()),
	}
	if hideKeys && len(rule.Prefix) > 0 {
		rule.Prefix = []byte(hiddenKey)
	}
	return rule
}

// parseRule returns the stored form of an operator's rule, or says what is wrong with it.
func parseRule(r *adminpb.PlacementRule) (*placementpb.Rule, error) {
	require, errRequire := placementpb.ParseLabels(r.GetRequire())
	forbid, errForbid := placementpb.ParseLabels(r.GetForbid())
	leader, errLeader := placementpb.ParseLabels(r.GetLeader())
	if err := errors.Join(errRequire, errForbid, errLeader); err != nil {
		return nil, err
	}
	rule := &placementpb.Rule{Name: r.GetName(), Prefix: r.GetPrefix(), Replicas: r.GetReplicas(), Require: require, Forbid: forbid, Leader: leader}
	return rule, rule.Check()
}

// labelChanges returns the labels to set, and one without a value for each key to remove.
func labelChanges(set, remove []string) ([]*placementpb.Label, error) {
	switch count := len(set) + len(remove); {
	case count == 0:
		return nil, errors.New("no label is set or removed")
	case count > 2*placementpb.MaxLabels:
		return nil, fmt.Errorf("%d changes are too many for a node, which has at most %d labels", count, placementpb.MaxLabels)
	}
	changes, err := placementpb.ParseNodeLabels(set)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Compact(slices.Sorted(slices.Values(remove))) {
		if err := placementpb.CheckLabelKey(key); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(changes, func(l *placementpb.Label) bool { return l.Key == key }) {
			return nil, fmt.Errorf("the label %s is both set and removed", key)
		}
		changes = append(changes, &placementpb.Label{Key: key})
	}
	return changes, nil
}
