package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/risk"
)

func (a *app) recoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Build a new cluster from the data of surviving members",
		Long: `Use these commands when the cluster, or some of its ranges, has lost its quorum for good.
Stop all members, and copy their data directories to one machine. The directories are only read.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(a.recoverPlanCommand(), a.recoverApplyCommand())
	return cmd
}

// recoverFlags are those of both commands.
type recoverFlags struct {
	recovery.Options
	output outputFormat
}

func (f *recoverFlags) add(cmd *cobra.Command) {
	cmd.Flags().SortFlags = false
	addRecoveryFlags(cmd, &f.Consent)
	cmd.Flags().BoolVar(&f.AllowEmptySpans, string(risk.AllowEmptySpans), false, "lose the keys of which no directory has a replica")
	cmd.Flags().BoolVar(&f.AllowOldMeta, string(risk.AllowOldMeta), false, "take users, roles and leases from a member that had left the meta group")
	cmd.Flags().BoolVar(&f.AllowSecondPrimary, string(risk.AllowSecondPrimary), false, "make a follower or a fenced cluster accept writes")
	f.output.addFlag(cmd)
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

func (a *app) recoverPlanCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "plan DIR...", Short: "Show what a recovery would keep and lose", Args: cobra.MinimumNArgs(1)}
	f := &recoverFlags{}
	f.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, dirs []string) error { return a.recover(cmd.Context(), dirs, f, nil) }
	return cmd
}

func (a *app) recoverApplyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply DIR...",
		Short: "Create a member's data directory from the data of surviving members",
		Long: `By default the new cluster has one member, and you add others to it. For a larger one, run this once
for each member, with the same flags except --name, --data-dir and --initial-advertise-peer-urls.`,
		Args: cobra.MinimumNArgs(1),
	}
	f, target, flags := &recoverFlags{}, &restoreFlags{}, cmd.Flags()
	f.add(cmd)
	target.addMemberFlags(flags)
	flags.Lookup("bump-revision").Usage = "add exactly this to the highest known revision (default: a bump that never repeats a revision)"
	flags.Lookup("mark-compacted").Hidden = true // A recovery always does that.
	cmd.RunE = func(cmd *cobra.Command, dirs []string) error {
		target.BumpAtStart = !flags.Changed("bump-revision")
		if target.BumpRevision == 0 && !target.BumpAtStart {
			return failf(exitUsage, "--bump-revision must be above 0, or lost revisions would be used again")
		}
		target.markCompacted = target.BumpRevision > 0
		if err := target.parse(); err != nil {
			return failf(exitUsage, "%w", err)
		}
		return a.recover(cmd.Context(), dirs, f, &target.RestoreConfig)
	}
	return cmd
}

// recover prints the plan, and applies it unless target is nil.
func (a *app) recover(ctx context.Context, dirs []string, f *recoverFlags, target *node.RestoreConfig) error {
	r, err := datadir.PlanRecovery(ctx, dirs, f.Options)
	if err != nil {
		return unchangedIfInterrupted(err)
	}
	defer r.Close() // The directories were only read.
	report := recoveryOf(r.Plan)
	if f.output == outputTable {
		if err := writeRecoveryPlan(a.stdout, r.Plan); err != nil {
			return err
		}
	}
	switch err = r.Check(); {
	case err != nil && target == nil:
		// This is no refusal, since there is nothing to ask about.
		err = failf(exitNeedsConsent, "'hawser recover apply' would refuse this plan because of its risks")
	case err == nil && target != nil:
		report.Created, err = a.applyRecovery(ctx, r, *target)
	}
	if f.output == outputJSON {
		return errors.Join(err, writeJSON(a.stdout, report))
	}
	if c := report.Created; c != nil {
		revision := fmt.Sprint("revision ", c.Revision)
		if target.BumpAtStart {
			revision = "a revision that is bumped at the first start"
		}
		_, err = fmt.Fprintf(a.stdout, "\nCreated %s at %s (ranges: %d, cluster: %x, member: %x)\n",
			config.PlainText(c.DataDir), revision, c.Ranges, c.ClusterID, c.MemberID)
	}
	return err
}

func (a *app) applyRecovery(ctx context.Context, r *datadir.Recovery, cfg node.RestoreConfig) (*createdJSON, error) {
	target, err := cfg.Target()
	if err != nil {
		return nil, err
	}
	bar := newStageMeter(a.stderr)
	target.Progress = bar.update
	defer a.writingFiles()()
	created, err := r.Apply(ctx, target)
	if bar.end(err == nil); err != nil {
		return nil, unchangedIfInterrupted(err)
	}
	return &createdJSON{target.Dir, created.ClusterID, created.NodeID, created.Revision, created.Ranges}, nil
}
