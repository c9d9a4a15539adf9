package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
)

func recoverCommand(a *app) *cobra.Command {
	cmd := group("recover", "Build a new cluster from the data of surviving members",
		`Use these commands when the cluster, or some of its ranges, has lost its quorum for good.
Stop all members. Name each surviving data directory by its path, or by the URL at which
'hawser recover serve' has it on its own machine. The directories are only read.`)
	c := &recoverPlan{app: a}
	plan := &cobra.Command{Use: "plan {DIR | URL}...", Short: "Show what a recovery would keep and lose", Args: cobra.MinimumNArgs(1), RunE: c.run}
	c.addFlags(plan)
	cmd.AddCommand(plan, recoverApplyCommand(a), recoverServeCommand(a))
	return cmd
}

// recoverPlan is `recover plan`, which `recover apply` begins with.
type recoverPlan struct {
	*app
	opts   recovery.Options
	access survivorAccess
}

func (c *recoverPlan) addFlags(cmd *cobra.Command) {
	cmd.Flags().SortFlags = false
	addRecoveryFlags(cmd, &c.opts.Consent)
	cmd.Flags().BoolVar(&c.opts.AllowEmptySpans, string(risk.AllowEmptySpans), false, "lose the keys of which no directory has a replica")
	cmd.Flags().BoolVar(&c.opts.AllowOldMeta, string(risk.AllowOldMeta), false, "take users, roles and leases from a member that had left the meta group")
	cmd.Flags().BoolVar(&c.opts.AllowSecondPrimary, string(risk.AllowSecondPrimary), false, "make a follower or a fenced cluster accept writes")
	c.access.addFlags(cmd.Flags())
	c.out.addFlag(cmd)
}

// addRecoveryFlags adds the flags that a recovery shares with a snapshot without a quorum.
func addRecoveryFlags(cmd *cobra.Command, c *risk.Consent) {
	flags := cmd.Flags()
	flags.BoolVar(&c.KeepNewest, string(risk.KeepNewest), false, "keep every surviving write, even if transactions are torn")
	flags.BoolVar(&c.AllowLostWrites, string(risk.AllowLostWrites), false, "accept the loss of writes that clients may have seen succeed")
	addExposureFlag(cmd, &c.AllowExposedKeys)
}

func addExposureFlag(cmd *cobra.Command, allow *bool) {
	cmd.Flags().BoolVar(allow, string(risk.AllowExposedKeys), false, "accept that users might read keys that they never had access to")
}

func (c *recoverPlan) run(cmd *cobra.Command, dirs []string) error {
	return c.withPlan(cmd.Context(), dirs, func(r *datadir.Recovery, _ *object) error {
		if r.Check() != nil { // This is no refusal, since there is nothing to ask about.
			return failf(exitNeedsConsent, "'hawser recover apply' would refuse this plan because of its risks")
		}
		return nil
	})
}

// withPlan prints the plan's text, calls then, and prints the JSON, to which then may add.
func (c *recoverPlan) withPlan(ctx context.Context, names []string, then func(*datadir.Recovery, *object) error) error {
	dirs, err := c.access.open(ctx, names)
	if err != nil {
		return unchangedIfInterrupted(err)
	}
	r, err := datadir.PlanRecovery(ctx, dirs, c.opts)
	if err != nil {
		return unchangedIfInterrupted(err)
	}
	defer r.Close() // The directories were only read.
	report := recoveryJSON(r.Plan)
	if printRecoveryPlan(&c.out, r.Plan); c.out.err == nil {
		err = then(r, &report)
	}
	c.out.json(report)
	return err
}

func recoverApplyCommand(a *app) *cobra.Command {
	c, m := &recoverPlan{app: a}, new(restoreFlags)
	cmd := &cobra.Command{
		Use:   "apply {DIR | URL}...",
		Short: "Create a member's data directory from the data of surviving members",
		Long: `By default the new cluster has one member, and you add others to it. For a larger one, run this once
for each member, with the same flags except --name, --data-dir and --initial-advertise-peer-urls.
Each gets only its share of the data.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, dirs []string) error { return c.apply(cmd, dirs, m) },
	}
	flags := cmd.Flags()
	c.addFlags(cmd)
	m.addMemberFlags(flags)
	flags.Lookup("bump-revision").Usage = "add exactly this to the highest known revision (default: a bump that never repeats a revision)"
	flags.Lookup("mark-compacted").Hidden = true // A recovery always does that.
	return cmd
}

// apply is `recover apply`, which creates the directory of a member.
func (c *recoverPlan) apply(cmd *cobra.Command, dirs []string, m *restoreFlags) error {
	m.BumpAtStart, m.markCompacted = !cmd.Flags().Changed("bump-revision"), m.BumpRevision > 0
	if m.BumpRevision == 0 && !m.BumpAtStart {
		return failf(exitUsage, "--bump-revision must be above 0, or lost revisions would be used again")
	}
	if err := m.parse(); err != nil {
		return failf(exitUsage, "%w", err)
	}
	return c.withPlan(cmd.Context(), dirs, func(r *datadir.Recovery, report *object) error {
		if err := r.Check(); err != nil {
			return err
		}
		done, err := m.create(c.app, func(target datadir.Target) (datadir.Restored, error) { return r.Apply(cmd.Context(), target) })
		if err != nil {
			return err
		}
		*report = report.with("created", object{
			{"data_dir", m.DataDir}, {"cluster_id", done.ClusterID}, {"member_id", done.NodeID}, {"revision", done.Revision}, {"ranges", done.Ranges},
		})
		revision := fmt.Sprint("revision ", done.Revision)
		if m.BumpAtStart {
			revision = "a revision that is bumped at the first start"
		}
		c.out.line("\nCreated %s at %s (ranges: %d, cluster: %x, member: %x)", config.PlainText(m.DataDir), revision, done.Ranges, done.ClusterID, done.NodeID)
		return nil
	})
}
