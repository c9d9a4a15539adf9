package control

import (
	"bytes"
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file validates the changes of placement rules and of labels.

func needsUpgrade() ruling {
	return rejection(outcomeImpossible, "rules and changes of labels need cluster version %d; upgrade all members, and run `hawser upgrade finish`", placementpb.RulesVersion)
}

// ruleOnSetRule stores a rule with its number of replicas. That of the default rule is the setting, which then no longer follows the members.
func (o *Operator) ruleOnSetRule(r *placementpb.PlacementRequest, found *findings) ruling {
	if err := r.Rule.Check(); err != nil {
		return rejection(outcomeInvalid, "%v", err)
	}
	rules, rule := o.view.records().Proposed.Rules(), proto.CloneOf(r.Rule)
	if other := rules.For(rule.Prefix); other.Name != rule.Name && bytes.Equal(other.Prefix, rule.Prefix) {
		return rejection(outcomeInvalid, "rule %s has the same prefix; change or remove that one", other.Name)
	}
	if rules.Named(rule.Name) == nil && len(rules.All()) > placementpb.MaxRules {
		return rejection(outcomeImpossible, "the cluster has %d rules, which is the limit", placementpb.MaxRules)
	}
	var replicas uint32
	now := uint32(o.view.layout.Voters())
	if rule.Name != placementpb.DefaultRule {
		rule.Replicas = cmp.Or(rule.Replicas, now)
	} else if replicas, rule.Replicas = rule.Replicas, 0; rule.LimitsMembers() && o.view.replicasAreAuto() {
		replicas = cmp.Or(replicas, now)
	} else if rule.LimitsMembers() { // The number may come from a flag, and a backup needs it.
		replicas = cmp.Or(replicas, uint32(o.view.replicaTarget(o.view.records().Proposed)))
	}
	return o.changeRules(r, found, rules.With(rule), rule, replicas)
}

// askedReplicas returns the number of replicas that an operator has named, or 0 for auto.
func (v *view) askedReplicas() uint32 {
	return *cmp.Or(v.records().Proposed.GetHeader().GetSettings().WithDefaults().AskedReplicas, new(uint32(v.cfg.AskedReplicas)))
}

// replicasAreAuto reports whether the number of replicas follows the members.
func (v *view) replicasAreAuto() bool {
	return v.replicaTarget(v.records().Proposed) == placementpb.AutoReplicas && v.askedReplicas() != placementpb.AutoReplicas
}

func (o *Operator) ruleOnRemoveRule(r *placementpb.PlacementRequest, found *findings) ruling {
	rules := o.view.records().Proposed.Rules()
	rule := rules.Named(r.Rule.GetName())
	if rule == nil {
		return rejection(outcomeNotFound, "rule %.64q does not exist", r.Rule.GetName())
	}
	return o.changeRules(r, found, rules.Without(rule.Name), rule, 0)
}

// changeRules replaces the rules, of which one is set or removed. replicas is the new setting, or 0.
func (o *Operator) changeRules(r *placementpb.PlacementRequest, found *findings, rules *placementpb.Rules, changed *placementpb.Rule, replicas uint32) ruling {
	survey := func(s *snapshot) findings {
		p, span := s.propose(), rangepb.PrefixSpan(changed.Prefix)
		p.after.Rules, p.after.Replicas = rules, cmp.Or(int(replicas), p.after.Replicas)
		p.splitAround(span, int64(min(r.PrefixBytes, maxRangeBytes)))
		p.concerns = func(d *rangepb.RangeDescriptor) bool {
			return rules.For(d.Start).Name == changed.Name || p.before.Rules.For(d.Start).Name == changed.Name
		}
		if why := p.unmetRule(changed.Name); why != "" {
			return findings{obstacle: why}
		}
		return p.assess()
	}
	return o.change(r, found, survey, func() *placementpb.NodeList {
		next := withSettings(o.view, &placementpb.Settings{})
		next.Header.Settings.Rules = rules
		if replicas != 0 {
			next.Header.Replicas, next.Header.Settings.AskedReplicas = replicas, &replicas
		}
		return next
	})
}

func (o *Operator) ruleOnLabels(r *placementpb.PlacementRequest, found *findings) ruling {
	known := o.view.records().Proposed.Get(r.NodeId)
	if known == nil {
		return noSuchNode(r.NodeId)
	}
	if len(r.Labels) > 2*placementpb.MaxLabels || slices.Contains(r.Labels, nil) {
		return rejection(outcomeInvalid, "a node has at most %d labels", placementpb.MaxLabels)
	}
	labelled := proto.CloneOf(known)
	labelled.ChangeLabels(r.Labels)
	if err := placementpb.CheckLabels(labelled.AllLabels()); err != nil {
		return rejection(outcomeInvalid, "%v", err)
	}
	survey := func(s *snapshot) findings {
		p := s.propose()
		m := p.member(r.NodeId)
		m.Node, m.Zone = labelled, labelled.Zone
		if why := p.unmetRule(""); why != "" {
			return findings{obstacle: why}
		}
		return p.assess()
	}
	return o.change(r, found, survey, func() *placementpb.NodeList {
		next := nextMembers(o.view)
		next.Get(r.NodeId).ChangeLabels(r.Labels)
		return next
	})
}

// change surveys a change of rules or labels, and proposes its members if it is possible and its risks are accepted.
func (o *Operator) change(r *placementpb.PlacementRequest, found *findings, survey func(*snapshot) findings, members func() *placementpb.NodeList) ruling {
	switch {
	case o.view.records().Version < placementpb.RulesVersion:
		return needsUpgrade()
	case found == nil:
		return ruling{survey: survey}
	case found.obstacle != "":
		return ruling{outcome: outcomeImpossible, message: found.obstacle}
	}
	v, stop := consent(r, found)
	switch {
	case stop:
		return v
	case !quorumRegistered(o.view.meta.Desc, o.view.records().Proposed):
		return ruling{retry: true}
	}
	o.cluster.ProposeMembers(members())
	v.changed = true
	return v
}
