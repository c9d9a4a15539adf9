package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const ruleMayHaveChanged = `the rules may have changed; check with "hawser rule list"`

// ruleChange is one run of `rule set` or `rule remove`.
type ruleChange struct {
	env
	dryRun, noWait                      bool
	allowFewerFailures, allowSingleCopy bool
	retryFor                            time.Duration
}

func (c *ruleChange) addFlags(cmd *cobra.Command) *cobra.Command {
	f := cmd.Flags()
	f.BoolVar(&c.dryRun, "dry-run", false, "only show what would move")
	f.BoolVar(&c.noWait, "no-wait", false, "do not wait for the replicas and leaders to move")
	durationVar(f, &c.retryFor, "retry-for", time.Minute, "how long to keep waiting while no server answers, or the rule is broken")
	f.BoolVar(&c.allowFewerFailures, string(risk.AllowFewerFailures), false, "accept that the keys survive fewer failures of nodes or zones")
	f.BoolVar(&c.allowSingleCopy, string(risk.AllowSingleCopy), false, "accept that all but one copy of the keys are deleted")
	return cmd
}

func ruleSetCommand(e env) *cobra.Command {
	c, rule := &ruleChange{env: e}, &adminpb.PlacementRule{}
	cmd := c.addFlags(&cobra.Command{
		Use:   "set NAME",
		Short: "Create or replace a rule, and wait until the ranges obey it",
		Long: `A rule gives the keys of a prefix their number of replicas, the labels that their nodes must have or
lack, and the labels of their leaders. The longest prefix wins. The rule "default" has no prefix, and
covers all other keys and the meta group.

The flags replace the whole rule, except that one which exists keeps its prefix without --prefix.
Several values of one key in --require or --leader mean any of them.`,
		Example: `  hawser rule set events --prefix /registry/events/ --replicas 3 --require pool=events
  hawser rule set default --forbid pool=events --leader zone=east`,
		Args: cobra.ExactArgs(1),
	})
	f := cmd.Flags()
	prefix := f.String("prefix", "", "prefix of the keys; required for a new rule")
	f.Uint32Var(&rule.Replicas, "replicas", 0, "voting replicas of each range (default: as many as the default rule has now)")
	f.StringSliceVar(&rule.Require, "require", nil, "KEY=VALUE that a node must have; may be repeated")
	f.StringSliceVar(&rule.Forbid, "forbid", nil, "KEY=VALUE that a node must lack; may be repeated")
	f.StringSliceVar(&rule.Leader, "leader", nil, "KEY=VALUE of the nodes that lead while one of them can; may be repeated")
	e.keyFormat.addFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if f.Changed("replicas") && rule.Replicas == 0 {
			return failf(exitUsage, "--replicas must be at least 1")
		}
		rule.Name = args[0]
		if rule.Prefix, err = e.decodeKey(*prefix); err != nil {
			return err
		}
		return c.set(cmd.Context(), rule, f.Changed("prefix"))
	}
	return cmd
}

func ruleRemoveCommand(e env) *cobra.Command {
	c := &ruleChange{env: e}
	return c.addFlags(&cobra.Command{
		Use:   "remove NAME",
		Short: "Give a rule's keys back to the rule of the next shorter prefix",
		Args:  cobra.ExactArgs(1),
		RunE:  func(cmd *cobra.Command, args []string) error { return c.remove(cmd.Context(), args[0]) },
	})
}

// set is `rule set`. Without hasPrefix, a rule that exists keeps its prefix.
func (c *ruleChange) set(ctx context.Context, rule *adminpb.PlacementRule, hasPrefix bool) error {
	old, err := c.find(ctx, rule.Name)
	if err != nil {
		return err
	}
	if !hasPrefix {
		rule.Prefix = old.GetPrefix()
	}
	preview, err := changePlacement(ctx, c.env, (*admin).SetRule, &adminpb.SetRuleRequest{
		Rule: rule, DryRun: c.dryRun, AllowFewerFailures: c.allowFewerFailures, AllowSingleCopy: c.allowSingleCopy,
	}, ruleMayHaveChanged)
	if err != nil {
		return err
	}
	if old != nil && c.dryRun {
		c.out.line("This would replace rule %s: %s", old.Name, ruleText(old))
	} else if old != nil {
		c.out.line("Replaced rule %s, which was: %s", old.Name, ruleText(old))
	}
	return c.finish(ctx, rule.Name, rule.Prefix, old, preview)
}

// remove is `rule remove`.
func (c *ruleChange) remove(ctx context.Context, name string) error {
	old, err := c.find(ctx, name)
	if err != nil {
		return err
	}
	preview, err := changePlacement(ctx, c.env, (*admin).RemoveRule, &adminpb.RemoveRuleRequest{
		Name: name, DryRun: c.dryRun, AllowFewerFailures: c.allowFewerFailures, AllowSingleCopy: c.allowSingleCopy,
	}, ruleMayHaveChanged)
	if err != nil {
		return err
	}
	if old != nil && !c.dryRun {
		c.out.line("Removed rule %s, which was: %s", old.Name, ruleText(old))
	}
	return c.finish(ctx, name, old.GetPrefix(), old, preview)
}

// find returns the rule with a name, or nil.
func (c *ruleChange) find(ctx context.Context, name string) (*adminpb.PlacementRule, error) {
	list, err := lookUp(ctx, c.conn, (*admin).ListRules, &adminpb.ListRulesRequest{})
	for _, s := range list.GetRules() {
		if s.Rule.GetName() == name {
			return s.Rule, nil
		}
	}
	return nil, err
}

// finish shows the preview of a change of the rule with a name, and waits for the keys of its prefix. old is nil for a new rule.
func (c *ruleChange) finish(ctx context.Context, name string, prefix []byte, old *adminpb.PlacementRule, preview *adminpb.PlacementPreview) (err error) {
	printPlacementPreview(&c.out, preview)
	state := "running"
	switch {
	case c.dryRun:
		state = "planned"
		c.out.line("Nothing was changed.")
	case c.noWait:
		c.out.line(`The rules have changed. Follow the moves with "hawser rule list".`)
	default:
		var met *adminpb.RuleStatus
		if met, err = c.wait(ctx, prefix); err == nil {
			state = "done"
			c.out.line("The ranges obey rule %s.", printable(met.Rule.GetName()))
		}
	}
	c.out.json(object{{"state", state}, {"name", name}, {"previous", nullUnless(old != nil, ruleJSON(old))}, {"preview", placementPreviewJSON(preview)}})
	return err
}

// wait returns the rule that covers a prefix, once its ranges obey it. It gives up when that rule has been broken for
// retryFor, without any progress.
func (c *ruleChange) wait(ctx context.Context, prefix []byte) (last *adminpb.RuleStatus, _ error) {
	meter := newJobMeter(c.stderr)
	meter.printed = time.Now() // A short wait prints no line.
	defer meter.erase()
	advanced := time.Now()
	send := func(ctx context.Context, srv *admin) error {
		list, err := srv.ListRules(ctx, &adminpb.ListRulesRequest{})
		if err != nil {
			return err
		}
		s := coveringRule(list.Rules, prefix)
		if list.Stale || s == nil {
			return status.Error(codes.Unavailable, "the sequencer does not answer")
		}
		if s.Broken == "" || s.PendingRanges < last.GetPendingRanges() || s.PendingBytes < last.GetPendingBytes() {
			advanced = time.Now()
		}
		last = s
		if s.PendingRanges > 0 {
			meter.update(time.Now(), &adminpb.PlannerJob{Id: "rule " + s.Rule.GetName(), RemainingBytes: s.PendingBytes, RemainingRanges: s.PendingRanges, Blocked: s.Broken})
		} else if s.Broken != "" {
			meter.notify("blocked: " + printable(s.Broken))
		}
		return nil
	}
	_, err := c.conn.poll(ctx, c.retryFor, meter, send, func() bool {
		if last.GetBroken() != "" {
			return time.Since(advanced) > c.retryFor
		}
		return last != nil && last.PendingRanges == 0
	})
	const goesOn = `the rules have changed, and the planner keeps applying them; see "hawser rule list"`
	switch {
	case errors.Is(err, context.Canceled):
		return nil, failf(exitInterrupted, "interrupted; %s", goesOn)
	case err != nil:
		return nil, fmt.Errorf("%w; %s", err, goesOn)
	case last.Broken != "":
		return nil, failf(exitPrecondition, "rule %s is broken: %s; %s", last.Rule.GetName(), last.Broken, goesOn)
	}
	return last, nil
}

// coveringRule returns the rule with the longest prefix of a key, or nil. The rules ascend by prefix.
func coveringRule(rules []*adminpb.RuleStatus, key []byte) *adminpb.RuleStatus {
	for _, s := range slices.Backward(rules) {
		if bytes.HasPrefix(key, s.Rule.GetPrefix()) {
			return s
		}
	}
	return nil
}
