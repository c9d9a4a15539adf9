package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

func ruleCommand(a *app) *cobra.Command {
	cmd := group("rule", "Say on which nodes the keys of a prefix live", "")
	e := a.newEnv(cmd)
	a.addWithOutput(cmd, ruleSetCommand(e), ruleRemoveCommand(e),
		&cobra.Command{Use: "list", Short: "List the rules, and how far the ranges obey them", Args: cobra.NoArgs, RunE: showing(e, (*admin).ListRules, e.printRules)})
	return cmd
}

// printRules prints the answer of `rule list`.
func (e env) printRules(resp *adminpb.ListRulesResponse) {
	if resp.Stale {
		fmt.Fprintln(e.stderr, "The sequencer does not answer. These are the last rules that this server has seen.")
	}
	e.out.json(object{{"rules", each(resp.Rules, ruleStatusJSON)}}.and(resp, "stale"))
	e.out.table([]string{"NAME", "PREFIX", "REPLICAS", "REQUIRE", "FORBID", "LEADER", "NODES", "RANGES", "SIZE", "STATE"}, each(resp.Rules, func(s *adminpb.RuleStatus) []string {
		r := cmp.Or(s.Rule, &adminpb.PlacementRule{})
		row := cells(r.Name, boundary(r.Prefix), r.Replicas, labelsText(r.Require), labelsText(r.Forbid), labelsText(r.Leader))
		if r.Replicas == 0 {
			row[2] = "-"
		}
		if resp.Stale {
			return append(row, "-", "-", "-", "unknown")
		}
		return append(row, cells(s.Nodes, s.Ranges, sizeText(s.Bytes), ruleState(s))...)
	}))
}

// ruleState says in a few words how far the ranges obey a rule.
func ruleState(s *adminpb.RuleStatus) string {
	switch {
	case s.Broken != "":
		return "broken: " + s.Broken
	case s.PendingRanges > 0:
		return fmt.Sprintf("pending: %s, %s to copy", risk.Amount(s.PendingRanges, "range"), sizeText(s.PendingBytes))
	}
	return "met"
}

// rulesText sums up the rules for the cluster's status.
func rulesText(rules []*adminpb.RuleStatus) string {
	var pending, broken int
	for _, s := range rules {
		if s.Broken != "" {
			broken++
		} else if s.PendingRanges > 0 {
			pending++
		}
	}
	return fmt.Sprintf("%d (%d pending, %d broken)", len(rules), pending, broken)
}

func ruleJSON(r *adminpb.PlacementRule) object {
	return fields(r, "name", "prefix", "replicas", "require", "forbid", "leader")
}

func ruleStatusJSON(s *adminpb.RuleStatus) object {
	return ruleJSON(s.Rule).and(s, "nodes", "ranges", "bytes", "pending_ranges", "pending_bytes", "broken")
}

// ruleText writes a rule with the flags of `rule set`.
func ruleText(r *adminpb.PlacementRule) string {
	var words []string
	if len(r.Prefix) > 0 {
		words = append(words, "--prefix", adminpb.KeyText(r.Prefix))
	}
	words = append(words, "--replicas", decimal(uint64(r.Replicas)))
	add := func(flag string, labels []string) {
		if len(labels) > 0 {
			words = append(words, flag, printable(labelsText(labels)))
		}
	}
	add("--require", r.Require)
	add("--forbid", r.Forbid)
	add("--leader", r.Leader)
	return strings.Join(words, " ")
}
