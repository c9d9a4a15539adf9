package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// standbyChangeTimeout is the default --command-timeout of a change, which may wait for the source.
	standbyChangeTimeout = 30 * time.Second
	// standbyPollTimeout bounds a poll, so that a silent endpoint is soon left.
	standbyPollTimeout = 5 * time.Second
)

// standby is what the sub-commands of `follow` share, and those that move a tenant. It follows a change through
// failovers and the loss of endpoints.
type standby struct {
	env
	// subject is that of the connection.
	*subject
	retryFor time.Duration
	// status is the newest answer.
	status followStatus
	// findings is nil if no check has preceded the change.
	findings []*adminpb.FollowFinding
}

func newStandby(e env) *standby { return &standby{env: e, subject: &e.conn.subject} }

func followCommand(a *app) *cobra.Command {
	cmd := group("follow", "Follow etcd or another Hawser, and take over from it",
		`A follower keeps a copy of another cluster, its source, with the same revisions. Use it to move
from etcd without downtime, or as a standby. --endpoints names the follower, and --source the source.
Changes may wait for the source, so their --command-timeout defaults to 30s.`)
	s := newStandby(a.newEnv(cmd))
	a.addWithOutput(cmd, followCheckCommand(s), followStartCommand(s), followStatusCommand(s), promoteCommand(s), followStopCommand(s), fenceCommand(s))
	for _, sub := range cmd.Commands() {
		sub.Args = cobra.NoArgs
	}
	return cmd
}

func (s *standby) addRetryFlag(cmd *cobra.Command) {
	durationVar(cmd.Flags(), &s.retryFor, "retry-for", time.Minute, "how long to keep waiting while no server answers, or while an error lasts")
}

func followStatusCommand(s *standby) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the source, the lag and the last promotion",
		Long:  `The command needs no quorum. It exits with 0 whenever a server answers; scripts read "state" in the JSON.`,
		RunE: showing(s.env, (*admin).GetFollowStatus, func(resp *adminpb.FollowStatus) {
			st := followStatus{resp}
			s.out.json(st.json())
			st.printText(&s.out, s.isTenant)
		}),
	}
}

func followStopCommand(s *standby) *cobra.Command {
	return &cobra.Command{
		Use:   "stop",
		Short: "Stop following, and keep a read-only copy",
		Long: `Stop following, and erase the source's credentials. The copy stays read-only: "hawser follow start"
resumes, and "hawser follow promote --force" makes it writable.`,
		RunE: startingJob(s.stopFollowing),
	}
}

// stopFollowing is `follow stop`.
func (s *standby) stopFollowing(ctx context.Context, _ []string) error {
	if err := s.stop(ctx); err != nil {
		return err
	}
	return s.finish(fmt.Sprintf("Stopped following at revision %d. This cluster is read-only.", s.status.Revision), nil)
}

// stop ends following, and warns of a fence that remains.
func (s *standby) stop(ctx context.Context) error {
	err := changeStandby(ctx, s, (*admin).StopFollowing, &adminpb.StopFollowingRequest{})
	if err == nil && s.status.Promotion.GetFenceRemains() {
		fmt.Fprintln(s.stderr, "Warning:", fenceAdvice(s.status))
	}
	return err
}

func fenceCommand(s *standby) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "fence",
		Short: "Take this cluster out of service, after another was promoted by force",
		Long: `Make the cluster at --endpoints reject writes, watches and linearizable reads. Use it on a former
source that returns after "hawser follow promote --force". "hawser follow start" can then make it a
follower, and "hawser follow promote --force" makes it writable again. This fence replaces that of a
promotion, which --force does not lift.

--release lifts the fence of a promotion instead. If that promotion has succeeded or still can,
BOTH clusters then accept writes.`,
	}
	release := cmd.Flags().String("release", "", "lift the fence that has this `token`")
	cmd.RunE = startingJob(func(ctx context.Context, _ []string) (err error) {
		r := &adminpb.FenceRequest{Release: cmd.Flags().Changed("release")}
		if r.Token, err = strconv.ParseUint(*release, 10, 64); r.Release && (err != nil || r.Token == 0) {
			return failf(exitUsage, `--release: must be the token that "hawser follow status" shows`)
		}
		switch err := changeStandby(ctx, s, (*admin).Fence, r); {
		case err != nil:
			return err
		case !r.Release:
			return s.finish(fmt.Sprintf("Fenced at revision %d. This cluster no longer accepts writes.", s.status.Revision), nil)
		case s.status.Phase == adminpb.FollowPhase_FOLLOW_PHASE_FENCED:
			return s.finish("", failf(exitPrecondition, `the cluster is still fenced, and not with this token; see "hawser follow status"`))
		}
		return s.finish("This cluster is not fenced.", nil)
	})
	return cmd
}

// allowForSource raises the default timeout, for a call that may wait for the source.
func (s *standby) allowForSource() {
	if _, value := s.conn.variable("command-timeout"); value == "" && !s.conn.flags.Changed("command-timeout") {
		s.conn.commandTimeout = standbyChangeTimeout
	}
}

// changeStandby makes a call that is safe to repeat, and keeps its answer as s.status.
func changeStandby[Req any](ctx context.Context, s *standby, method adminCall[Req, *adminpb.FollowStatus], req Req) error {
	s.allowForSource()
	if _, err := s.connect(ctx); err != nil { // No change has been requested yet.
		return err
	}
	return s.conn.change(ctx, func(ctx context.Context, srv *admin) (err error) {
		s.status.FollowStatus, err = method(srv, ctx, req)
		// A refusal may quote the source.
		if refusal := status.Convert(err); err != nil && risk.Refused(err) == nil {
			return status.Error(refusal.Code(), printable(refusal.Message()))
		}
		return err
	}, "the change may have been made; check with "+s.command("status"))
}

// finish prints the result of a change that was made: the last status as JSON, or the sentences unless there is an error.
func (s *standby) finish(text string, err error) error {
	if s.out.json(s.status.json()); err == nil {
		s.out.line("%s", text)
	}
	return err
}

// await polls until done accepts the status. what names the work, which does not need the command.
func (s *standby) await(ctx context.Context, what string, done func(followStatus) bool) error {
	meter := newJobMeter(s.stderr)
	defer meter.erase()
	_, err := s.conn.poll(ctx, s.retryFor, meter, func(ctx context.Context, srv *admin) error {
		err := s.poll(ctx, srv)
		if err == nil {
			meter.updateStandby(time.Now(), s.status)
		}
		return err
	}, func() bool { return done(s.status) })
	goesOn := fmt.Sprintf("%s goes on without this command; check with %s", what, s.command("status"))
	switch {
	case errors.Is(err, context.Canceled):
		return failf(exitInterrupted, "interrupted; %s", goesOn)
	case err != nil:
		return fmt.Errorf("%w; %s", err, goesOn)
	}
	return nil
}

// poll takes only a current status, because a server that is cut off may not have seen the change.
func (s *standby) poll(ctx context.Context, srv *admin) error {
	ctx, cancel := context.WithTimeout(ctx, standbyPollTimeout)
	defer cancel()
	st, err := srv.GetFollowStatus(ctx, &adminpb.GetFollowStatusRequest{})
	switch {
	case err != nil:
		return err
	case st.Stale:
		return status.Error(codes.Unavailable, "its status is out of date")
	}
	s.status = followStatus{st}
	return nil
}
