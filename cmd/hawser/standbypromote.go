package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// releaseWait is how long a failed promotion is given to lift its fence before the command warns.
const releaseWait = 10 * time.Second

// promote is `follow promote`.
type promote struct {
	*standby
	flags   *pflag.FlagSet
	request adminpb.PromoteRequest
}

func promoteCommand(s *standby) *cobra.Command {
	c := &promote{standby: s}
	cmd := &cobra.Command{
		Use:   "promote",
		Short: "Stop the source's writes, and accept writes in its place",
		Long: `Print the warnings of "hawser follow check", and compare all keys with the source. Then hold
requests, fence the source, receive its last writes, and serve. If a step fails, the source is released
and stays the only writer, and the exit code is 7. An etcd source is refused while other clients use it,
because it would go on answering them with outdated data. The promotion first looks for them for 15s.

--force is for a source that is gone. Writes that have not arrived are LOST, and nothing fences the
source. "hawser follow status" shows how far behind the copy is.`,
		RunE: startingJob(c.run),
	}
	r := &c.request
	c.flags = cmd.Flags()
	c.addRetryFlag(cmd)
	if c.isTenant {
		cmd.Flags().BoolVar(&r.KeepNewest, string(risk.KeepNewest), false, "with --force, accept parts of revisions if the last whole one is compacted")
	} else {
		addExposureFlag(cmd, &r.AllowExposedKeys)
		cmd.Flags().BoolVar(&r.AllowAnonymous, string(risk.AllowAnonymous), false, "accept that clients without the credential that the source demands reach the keys")
	}
	cmd.Flags().BoolVar(&r.AllowDirectClients, string(risk.AllowDirectClients), false, "accept that clients which still use etcd get outdated answers from it")
	cmd.Flags().BoolVar(&r.AllowAuthBypass, string(risk.AllowAuthBypass), false, "accept that any client can become root on a fenced etcd before 3.5.36")
	cmd.Flags().BoolVar(&r.Force, "force", false, "promote without the source, and lose what has not arrived")
	cmd.Flags().Int64Var(&r.BumpRevision, "bump-revision", 0, "with --force, add exactly this to the revision (default: a bump above all that the source can have used)")
	return cmd
}

func (c *promote) run(ctx context.Context, _ []string) error {
	r := &c.request
	switch {
	case !r.Force && c.flags.Changed("bump-revision"):
		return failf(exitUsage, "--bump-revision needs --force")
	case !r.Force && r.AllowExposedKeys:
		return failf(exitUsage, "--allow-exposed-keys needs --force")
	case !r.Force:
		if !r.AllowDirectClients {
			c.conn.serverWaits = follow.QuietWindow
		}
		if err := c.preflight(ctx, nil); err != nil {
			return err
		}
	case c.flags.Changed("bump-revision") && r.BumpRevision <= 0:
		return failf(exitUsage, "--bump-revision must be above 0, or lost revisions would be used again")
	}
	if err := changeStandby(ctx, c.standby, (*admin).Promote, r); err != nil {
		return err
	}
	suspends := c.fenceSuspendsAuth()
	text, err := c.awaitPromotion(ctx)
	if p := c.status.Promotion; suspends && p.GetHeldUnixMs() != 0 {
		warn(c.stderr, suspendedAuthAdvice(p))
	}
	return c.finish(text, err)
}

// fenceSuspendsAuth needs a status from before the end of the promotion. Without a complete check, it
// assumes that the source has authentication on.
func (s *standby) fenceSuspendsAuth() bool {
	found := func(id string) bool {
		return slices.ContainsFunc(s.findings, func(f *adminpb.FollowFinding) bool { return f.Id == id })
	}
	if s.findings != nil && !found("refused") && !found("unchecked") {
		return found("fence-suspends-auth")
	}
	return !s.status.SourceIsHawser && follow.FenceSuspendsAuth(s.status.SourceVersion)
}

func suspendedAuthAdvice(p *adminpb.FollowPromotion) string {
	if p.Step == adminpb.FollowPromotion_STEP_FAILED {
		return "this version of etcd lets any client change users and roles while it is fenced. Check etcd's users and roles."
	}
	return "this version of etcd lets any client change users and roles while it is fenced, and so become root there. " +
		"Stop etcd now, or restart each member, which keeps the fence and restores the checks."
}

func (s *standby) awaitPromotion(ctx context.Context) (string, error) {
	attempt := s.status.Promotion.GetAttempt()
	var failed time.Time
	err := s.await(ctx, "the promotion", func(st followStatus) bool {
		switch p := st.Promotion; {
		case p.GetAttempt() != attempt:
			return true
		case p.GetStep() == adminpb.FollowPromotion_STEP_FAILED:
			if failed.IsZero() {
				failed = time.Now()
			}
			return !p.FenceRemains || time.Since(failed) > releaseWait
		default:
			return p.GetStep() != adminpb.FollowPromotion_STEP_COMPARING && p.GetStep() != adminpb.FollowPromotion_STEP_SWITCHING
		}
	})
	switch p := s.status.Promotion; {
	case stepOf(p) == "done" && s.isTenant:
		return tenantPromotedText(p), nil
	case stepOf(p) == "done":
		return promotedText(p), nil
	case stepOf(p) == "failed" && p.FenceRemains:
		return "", failf(exitPrecondition, "the promotion failed: %s\n%s", printable(p.Error), fenceAdvice(s.status))
	case stepOf(p) == "failed" && s.isTenant:
		return "", failf(exitPrecondition, "the promotion failed: %s\nThe attempt left no fence on the source.", printable(p.Error))
	case stepOf(p) == "failed":
		return "", failf(exitPrecondition, "the promotion failed: %s\nThis cluster accepts no writes of its own, and the attempt left no fence on the source.", printable(p.Error))
	case err != nil:
		return "", err
	}
	return "", failf(exitCancelled, `another command has replaced this promotion; check with %s`, s.command("status"))
}

func promotedText(p *adminpb.FollowPromotion) string {
	if !p.Forced {
		return fmt.Sprintf("Promoted at revision %d, after comparing %s. Requests were held for %d ms.\n"+
			"The source is fenced. If it is etcd, stop it soon; a Hawser can follow this cluster.",
			p.Revision, risk.Amount(p.ComparedKeys, "key"), p.PauseMs)
	}
	lines := []string{fmt.Sprintf("Promoted by force at revision %d. The revision is now %d, and watchers must list again.", p.Revision, p.BumpedTo)}
	lines = append(lines, lossLines(p)...)
	return strings.Join(append(lines, `This has not fenced the other cluster. If it returns, stop it, or run "hawser follow fence" there.`), "\n")
}

// lossLines say what a forced promotion has lost.
func lossLines(p *adminpb.FollowPromotion) (lines []string) {
	if lost := p.SourceRevision - p.Revision; lost > 0 {
		lines = append(lines, fmt.Sprintf("Lost: the source had reached revision %d, %d more than this copy.", p.SourceRevision, lost))
	}
	if complete := unixMsText(p.CompleteUnixMs); complete != nil {
		lines = append(lines, fmt.Sprintf("May be lost: whatever the source accepted after %s.", *complete))
	} else {
		lines = append(lines, fmt.Sprintf("May be lost: whatever another cluster accepted after revision %d.", p.Revision))
	}
	return lines
}

// fenceAdvice says how to lift a fence that a failed promotion may have left.
func fenceAdvice(st followStatus) string {
	const advice = "The source may still be fenced, so that neither cluster accepts writes. A follower that is not stopped " +
		"releases it once it can reach it. To do that by hand, run %q against the source%s."
	token := tokenText(st.Promotion.FenceToken)
	if st.SourceIsHawser {
		return fmt.Sprintf(advice, "hawser follow fence --release "+token, "")
	}
	// A disarm lifts every alarm, also the fence of another follower.
	return fmt.Sprintf(advice, "etcdctl alarm disarm", `, but only if "etcdctl alarm list" shows no other alarm than that of member `+token)
}
