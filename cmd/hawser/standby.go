package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/timing/doubling"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// standbyChangeTimeout is the default --command-timeout of a change, which may wait for the source.
	standbyChangeTimeout = 30 * time.Second
	// standbyPollTimeout bounds a poll, so that a silent endpoint is soon left.
	standbyPollTimeout = 5 * time.Second
)

// standbyCommands is what the subcommands of `follow` share.
type standbyCommands struct {
	subject
	app      *app
	conn     *connection
	format   outputFormat
	retryFor time.Duration
	// checkFirst, unless nil, is the check that precedes a change.
	checkFirst *adminpb.CheckFollowingRequest
	// serverWaits is a time for which the server waits on purpose. It does not count against --command-timeout.
	serverWaits time.Duration
}

func (a *app) followCommand() *cobra.Command {
	c := &standbyCommands{app: a, conn: &connection{environ: a.environ}}
	cmd := &cobra.Command{
		Use:   "follow",
		Short: "Follow etcd or another Hawser, and take over from it",
		Long: `A follower keeps a copy of another cluster, its source, with the same revisions. Use it to move
from etcd without downtime, or as a standby. --endpoints names the follower, and --source the source.
Changes may wait for the source, so their --command-timeout defaults to 30s.`,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	c.conn.addFlags(cmd)
	for _, sub := range []*cobra.Command{c.checkCommand(), c.startCommand(), c.statusCommand(), c.promoteCommand(), c.stopCommand(), c.fenceCommand()} {
		sub.Args = cobra.NoArgs
		c.format.addFlag(sub)
		cmd.AddCommand(sub)
	}
	return cmd
}

func (c *standbyCommands) addRetryFlag(cmd *cobra.Command) {
	durationVar(cmd.Flags(), &c.retryFor, "retry-for", time.Minute, "how long to keep waiting while no server answers, or while an error lasts")
}

func (c *standbyCommands) statusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the source, the lag and the last promotion",
		Long:  `The command needs no quorum. It exits with 0 whenever a server answers; scripts read "state" in the JSON.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			srv, err := c.conn.open(cmd.Context())
			if err != nil {
				return err
			}
			defer closeQuietly(srv.conn)
			st, err := call(cmd.Context(), srv, adminpb.NewFollowClient(c.through(srv)).GetFollowStatus, &adminpb.GetFollowStatusRequest{})
			switch {
			case err != nil:
				return err
			case c.format == outputJSON:
				return writeJSON(c.app.stdout, followStatusOf(st))
			}
			shown := followStatusOf(st)
			shown.ofTenant = c.isTenant
			return writeFollowStatus(c.app.stdout, shown)
		},
	}
}

func (c *standbyCommands) stopCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "stop",
		Short: "Stop following, and keep a read-only copy",
		Long: `Stop following, and erase the source's credentials. The copy stays read-only: "hawser follow start"
resumes, and "hawser follow promote --force" makes it writable.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return changeStandby(cmd.Context(), c, adminpb.FollowClient.StopFollowing, &adminpb.StopFollowingRequest{}, func(_ context.Context, s *standbySession) (string, error) {
				if s.status.Promotion.GetFenceRemains() {
					fmt.Fprintln(c.app.stderr, "Warning:", fenceAdvice(followStatusOf(s.status)))
				}
				return fmt.Sprintf("Stopped following at revision %d. This cluster is read-only.", s.status.Revision), nil
			})
		},
	}
}

func (c *standbyCommands) fenceCommand() *cobra.Command {
	var release string
	cmd := &cobra.Command{
		Use:   "fence",
		Short: "Take this cluster out of service, after another was promoted by force",
		Long: `Make the cluster at --endpoints reject writes, watches and linearizable reads. Use it on a former
source that returns after "hawser follow promote --force". "hawser follow start" can then make it a
follower, and "hawser follow promote --force" makes it writable again. This fence replaces that of a
promotion, which --force does not lift.

--release lifts the fence of a promotion instead. If that promotion has succeeded or still can,
BOTH clusters then accept writes.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r := &adminpb.FenceRequest{Release: cmd.Flags().Changed("release")}
			if r.Release {
				var err error
				if r.Token, err = strconv.ParseUint(release, 10, 64); err != nil || r.Token == 0 {
					return failf(exitUsage, `--release: must be the token that "hawser follow status" shows`)
				}
			}
			return changeStandby(cmd.Context(), c, adminpb.FollowClient.Fence, r, func(_ context.Context, s *standbySession) (string, error) {
				switch {
				case !r.Release:
					return fmt.Sprintf("Fenced at revision %d. This cluster no longer accepts writes.", s.status.Revision), nil
				case s.status.Phase == adminpb.FollowPhase_FOLLOW_PHASE_FENCED:
					return "", failf(exitPrecondition, `the cluster is still fenced, and not with this token; see "hawser follow status"`)
				}
				return "This cluster is not fenced.", nil
			})
		},
	}
	cmd.Flags().StringVar(&release, "release", "", "lift the fence that has this `token`")
	return cmd
}

// standbySession follows one change through failovers and the loss of endpoints.
type standbySession struct {
	subject
	servers  *follower
	meter    *standbyMeter
	retryFor time.Duration
	// status is the newest answer.
	status *adminpb.FollowStatus
	// findings is nil if no check has preceded the change.
	findings []findingJSON
}

// allowForSource raises the default timeout, for a call that may wait for the source.
func (c *standbyCommands) allowForSource() {
	if !c.conn.flags.Changed("command-timeout") {
		c.conn.commandTimeout = standbyChangeTimeout
	}
}

// changeStandby runs c.checkFirst, makes a call that is safe to repeat, and then runs finish, which may
// wait. It prints the sentences that finish returns, or the last status as JSON.
func changeStandby[Req any](ctx context.Context, c *standbyCommands,
	method func(adminpb.FollowClient, context.Context, Req, ...grpc.CallOption) (*adminpb.FollowStatus, error), req Req,
	finish func(context.Context, *standbySession) (string, error),
) error {
	c.allowForSource()
	if c.conn.commandTimeout > 0 {
		c.conn.commandTimeout += c.serverWaits
	}
	return c.app.withFollower(ctx, c.conn, followOptions{}, func(ctx context.Context, f *follower) error {
		s := &standbySession{subject: c.subject, servers: f, meter: newStandbyMeter(c.app.stderr), retryFor: c.retryFor}
		if c.checkFirst != nil {
			if s.findings = c.preflight(ctx, f.srv, c.checkFirst); ctx.Err() != nil {
				return failf(exitInterrupted, "interrupted; nothing was changed")
			}
		}
		retry, err := f.ask(ctx, func(ctx context.Context, srv *admin) (err error) {
			s.status, err = method(adminpb.NewFollowClient(c.through(srv)), ctx, req)
			// A refusal may quote the source.
			if refusal := status.Convert(err); err != nil && risk.Refused(err) == nil {
				return status.Error(refusal.Code(), printable(refusal.Message()))
			}
			return err
		})
		mayHold := "the change may have been made; check with " + c.command("status")
		switch {
		case err != nil && ctx.Err() != nil:
			return failf(exitInterrupted, "interrupted; %s", mayHold)
		case retry:
			return fmt.Errorf("%w; %s", err, mayHold)
		case err != nil:
			return err
		}
		text, err := finish(ctx, s)
		if c.format == outputJSON {
			return errors.Join(err, writeJSON(c.app.stdout, followStatusOf(s.status)))
		}
		if err == nil {
			_, err = fmt.Fprintln(c.app.stdout, text)
		}
		return err
	})
}

// await polls until done accepts the status. what names the work, which does not need the command.
func (s *standbySession) await(ctx context.Context, what string, done func(*adminpb.FollowStatus) bool) error {
	defer s.meter.erase()
	goesOn := fmt.Sprintf("%s goes on without this command; check with %s", what, s.command("status"))
	answered := time.Now()
	for pause := firstPoll; !done(s.status); pause = doubling.Next(pause, firstPoll, slowestPoll) {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return failf(exitInterrupted, "interrupted; %s", goesOn)
		}
		switch retry, err := s.servers.try(ctx, s.poll); {
		case err == nil:
			answered = time.Now()
			s.meter.update(answered, s.status)
		case ctx.Err() != nil:
		case !retry || time.Since(answered) > s.retryFor:
			return fmt.Errorf("%w; %s", err, goesOn)
		default:
			s.meter.waiting()
		}
	}
	return nil
}

// poll takes only a current status, because a server that is cut off may not have seen the change.
func (s *standbySession) poll(ctx context.Context, srv *admin) error {
	ctx, cancel := context.WithTimeout(ctx, standbyPollTimeout)
	defer cancel()
	st, err := adminpb.NewFollowClient(s.through(srv)).GetFollowStatus(ctx, &adminpb.GetFollowStatusRequest{})
	switch {
	case err != nil:
		return err
	case st.Stale:
		return status.Error(codes.Unavailable, "its status is out of date")
	}
	s.status = st
	return nil
}
