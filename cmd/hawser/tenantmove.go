package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// tenantMoveCommands returns the commands of `follow`, for a tenant.
func tenantMoveCommands(e env) []*cobra.Command {
	s := newStandby(e)
	s.isTenant = true
	check, start, status, promote := followCheckCommand(s), followStartCommand(s), followStatusCommand(s), promoteCommand(s)

	check.Use, check.Short = "check NAME [--source ENDPOINTS]", "Report what will break when a source's clients move to a tenant"
	check.Long = `Compare a tenant with its source: quotas, request limits and certificates. It also reports whether the
source's metrics show clients that still use it directly.

Before the move, give the flags of "hawser tenant follow". The check changes nothing. The exit code is 7
if it finds an error, and 0 if it finds only warnings.`
	check.Example = "  hawser tenant check team-a --source etcd-a:2379 --forward"

	start.Use, start.Short = "follow NAME --source ENDPOINTS", "Begin to move a running etcd into an empty tenant"
	start.Long = `Copy the source's keys and leases into the tenant, and keep them current until "hawser tenant promote".
The source is etcd 3.4 to 3.7, Hawser, or a tenant of another cluster. Its users are not copied.
This cluster's revision rises above the source's.

With --forward, the requests of the tenant's users go to the source, so clients can move one at a time.
Otherwise the tenant is closed until the promotion.

The cluster stores the login and the content of the TLS files until the move ends. Repeat the command,
with all its flags, to change them or --forward, or to resume after a halt.`
	start.Example = "  hawser tenant follow team-a --source etcd-a:2379 --forward --wait"

	status.Use, status.Short = "status NAME", "Show the source, the lag and the last promotion of a tenant's move"
	status.Long = `The revisions are the source's. The command exits with 0 in every state; scripts read "state" in the JSON.`

	promote.Use, promote.Short = "promote NAME", "Stop the writes of a tenant's source, and accept writes in its place"
	promote.Long = `Print the warnings of "hawser tenant check", and compare all keys with the source. Then hold the tenant's
requests, fence the source, receive its last writes, and serve. If a step fails, the source is released
and stays the only writer, and the exit code is 7. An etcd source is refused while other clients use it,
because it would go on answering them with outdated data.

--force is for a source that is gone, or has lost its data. Writes that have not arrived are LOST, and
nothing fences the source. "hawser tenant status" shows how far behind the copy is.`

	all := []*cobra.Command{check, start, status, promote, abandonCommand(s)}
	for _, sub := range all {
		sub.Args, sub.PreRun = cobra.ExactArgs(1), func(_ *cobra.Command, args []string) { s.tenant = args[0] }
	}
	return all
}

func abandonCommand(s *standby) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "abandon NAME",
		Short: "End a tenant's move, and delete what it has copied",
		Long: `Stop following and forwarding, erase the source's credentials, and empty the tenant. The source stays
the writer. If the command is interrupted, run it again. If the source does not answer or has another
history, the tenant may have the only copy, and the command needs --discard.

After --forward the tenant stays closed, because a client that still comes here would take it for an
empty etcd. "hawser tenant follow" can fill it again, and --open opens it.`,
	}
	open := cmd.Flags().Bool("open", false, "open the empty tenant although it has forwarded")
	cmd.Flags().BoolVar(&s.discard, string(risk.Discard), false, "delete the copy although the source may have lost its keys")
	cmd.RunE = startingJob(func(ctx context.Context, _ []string) error {
		if err := s.stop(ctx); err != nil {
			return err
		}
		srv := s.conn.srv
		target := online.ImportTarget{Tenant: s.tenant, Conn: srv.conn, Timeout: srv.timeout}
		switch {
		case s.status.Phase != adminpb.FollowPhase_FOLLOW_PHASE_STOPPED:
			return s.finish("The move was abandoned before.", nil)
		case s.status.Forward && !*open:
			return s.finish("Abandoned the move. The tenant is empty and closed. Once no client of the source comes here, repeat this with --open.", srv.explain(target.Clear(ctx)))
		}
		err := target.Abandon(ctx)
		if err == nil {
			err = s.poll(ctx, srv)
		}
		return s.finish("Abandoned the move. The tenant is empty and open.", srv.explain(err))
	})
	return cmd
}

// subject is what follows a source: the cluster, or one tenant.
type subject struct {
	isTenant bool
	tenant   string
	// discard is the consent of `tenant abandon`.
	discard bool
}

// command returns the subject's form of `hawser follow check` or `hawser follow status`, in quotes.
func (s subject) command(verb string) string {
	if s.isTenant {
		return fmt.Sprintf(`"hawser tenant %s %s"`, verb, printable(s.tenant))
	}
	return fmt.Sprintf(`"hawser follow %s"`, verb)
}

// subjectConn carries the calls of adminpb.Follow and adminpb.Preflight. For a tenant, it turns them into the calls
// of adminpb.TenantMoves, which have the same responses.
type subjectConn struct {
	grpc.ClientConnInterface
	*subject
}

func (c subjectConn) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	if !c.isTenant {
		return c.ClientConnInterface.Invoke(ctx, method, req, resp, opts...)
	}
	move := &adminpb.MoveRequest{Name: c.tenant}
	switch r := req.(type) {
	case *adminpb.StartFollowingRequest:
		method, move.Start, move.Discard = adminpb.TenantMoves_StartMove_FullMethodName, r, r.Discard
	case *adminpb.CheckFollowingRequest:
		method, move.Start = adminpb.TenantMoves_CheckMove_FullMethodName, r.Start
	case *adminpb.GetFollowStatusRequest:
		method = adminpb.TenantMoves_GetMoveStatus_FullMethodName
	case *adminpb.PromoteRequest:
		method, move.Promote = adminpb.TenantMoves_PromoteMove_FullMethodName, r
	case *adminpb.StopFollowingRequest:
		method, move.Discard = adminpb.TenantMoves_StopMove_FullMethodName, c.discard
	default:
		return fmt.Errorf("a tenant has no call %s", strings.TrimPrefix(method, "/"))
	}
	return c.ClientConnInterface.Invoke(ctx, method, move, resp, opts...)
}

// tenantPromotedText describes a finished promotion, and what the operator must still do.
func tenantPromotedText(p *adminpb.FollowPromotion) string {
	if p.Forced {
		lines := []string{fmt.Sprintf("Promoted by force at the source's revision %d. The tenant continues at revision %d, and watchers must list again.", p.Revision, p.BumpedTo)}
		if lines = append(lines, lossLines(p)...); p.Error != "" {
			lines = append(lines, "Warning: "+printable(p.Error)+".")
		}
		lines = append(lines, "The revision of the whole cluster has jumped with it, so take a backup now.")
		return strings.Join(append(lines, "This has not fenced the source. If it runs or returns, stop it."), "\n")
	}
	return fmt.Sprintf("Promoted at the source's revision %d, after comparing %s. Requests were held for %d ms.\n"+
		"The tenant continues at revision %d. The source is fenced; stop it in a minute, when no client needs its history.",
		p.Revision, risk.Amount(p.ComparedKeys, "key"), p.PauseMs, p.BumpedTo)
}
