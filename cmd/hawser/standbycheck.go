package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// preflightTimeout bounds the check before a start or a promotion, which goes ahead without its result.
const preflightTimeout = 15 * time.Second

func severityOf(f *adminpb.FollowFinding) string { return adminpb.EnumWord(f.Severity, "SEVERITY_") }

func isError(f *adminpb.FollowFinding) bool {
	return f.Severity == adminpb.FollowFinding_SEVERITY_ERROR
}

func findingJSON(f *adminpb.FollowFinding) object {
	return fields(f, "id").with("severity", severityOf(f)).and(f, "message", "remedy", "flag")
}

// findingText is a finding's lines, without the last line break.
func findingText(f *adminpb.FollowFinding) string {
	severity := severityOf(f)
	text := fmt.Sprintf("%s (%s): %s", strings.ToUpper(severity[:1])+severity[1:], printable(f.Id), printable(f.Message))
	if f.Remedy != "" {
		text += "\n  " + printable(f.Remedy)
	}
	if f.Flag != "" {
		text += fmt.Sprintf("\n  This is refused as a risk, unless --%s accepts it.", printable(f.Flag))
	}
	return text
}

// followCheckCommand checks the source that the flags of a start name, or without any the one that is followed.
func followCheckCommand(s *standby) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check [--source ENDPOINTS]",
		Short: "Report what will break when clients move to this cluster",
		Long: `Compare this cluster with its source: permissions, certificates and JWT keys, request limits, quotas
and backups. It also reports whether the source's metrics show clients that still use it directly.
A finding that is a risk names the flag that the start or the promotion needs for it.

Before following, give the flags of "hawser follow start". The check changes nothing. The exit code is
7 if it finds an error, and 0 if it finds only warnings. It sees the flags of the server that answers.`,
		Example: "  hawser follow check --endpoints hawser1:2379 --source etcd1:2379,etcd2:2379,etcd3:2379 --forward",
	}
	var start startFlags
	ofStart := pflag.NewFlagSet("", pflag.ContinueOnError)
	start.add(ofStart, s.isTenant)
	cmd.Flags().AddFlagSet(ofStart)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		s.allowForSource()
		request, given := new(adminpb.CheckFollowingRequest), false
		ofStart.VisitAll(func(f *pflag.Flag) { given = given || f.Changed })
		if given {
			if request.Start, err = start.request(s.environ); err != nil {
				return err
			}
		}
		return show(cmd.Context(), s.env, (*admin).CheckFollowing, request, func(resp *adminpb.CheckFollowingResponse) { s.printFindings(resp.Findings) })
	}
	return cmd
}

func (s *standby) printFindings(findings []*adminpb.FollowFinding) {
	s.out.json(object{{"findings", each(findings, findingJSON)}})
	if len(findings) == 0 {
		s.out.line("The check found nothing.")
	}
	for _, f := range findings {
		s.out.line("%s", findingText(f))
	}
	if slices.ContainsFunc(findings, isError) {
		s.out.fail(failf(exitPrecondition, "the check has found an error"))
	}
}

// preflight prints the findings of a check before a change, and keeps them. No finding stops the command: the server
// itself refuses what is unsafe or cannot succeed. start is nil before a promotion.
func (s *standby) preflight(ctx context.Context, start *adminpb.StartFollowingRequest) error {
	s.allowForSource()
	srv, err := s.connect(ctx)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, min(preflightTimeout, srv.timeout))
	defer cancel()
	resp, err := srv.CheckFollowing(limited, &adminpb.CheckFollowingRequest{Start: start})
	s.findings = nil
	switch code := status.Code(err); { // The change meets any other error too.
	case ctx.Err() != nil:
		return failf(exitInterrupted, "interrupted; nothing was changed")
	case code == codes.DeadlineExceeded, code == codes.Unavailable:
		fmt.Fprintln(s.stderr, "Warning:", s.command("check"), "got no answer:", printable(status.Convert(err).Message()))
	case err == nil:
		s.findings = notNil(resp.Findings)
	}
	for _, f := range s.findings {
		// The server's answer has the errors, and the risks of a promotion.
		if !isError(f) && (f.Flag == "" || start != nil) {
			fmt.Fprintln(s.stderr, findingText(f))
		}
	}
	return nil
}
