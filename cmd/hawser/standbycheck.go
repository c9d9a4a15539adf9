package main

import (
	"context"
	"fmt"
	"io"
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

// findingJSON is one finding of `follow check`.
type findingJSON struct {
	ID       string `json:"id"`
	Severity string `json:"severity"`
	Message  string `json:"message"`
	Remedy   string `json:"remedy"`
	// Flag accepts the finding as a risk. It is empty for other findings.
	Flag string `json:"flag"`
}

func (f findingJSON) isError() bool { return f.Severity == "error" }

func findingsOf(resp *adminpb.CheckFollowingResponse) []findingJSON {
	findings := []findingJSON{}
	for _, f := range resp.GetFindings() {
		findings = append(findings, findingJSON{f.Id, enumWord(f.Severity, "SEVERITY_"), f.Message, f.Remedy, f.Flag})
	}
	return findings
}

func writeFindings(w io.Writer, findings []findingJSON) error {
	var b strings.Builder
	for _, f := range findings {
		fmt.Fprintf(&b, "%s (%s): %s\n", strings.ToUpper(f.Severity[:1])+f.Severity[1:], printable(f.ID), printable(f.Message))
		if f.Remedy != "" {
			fmt.Fprintf(&b, "  %s\n", printable(f.Remedy))
		}
		if f.Flag != "" {
			fmt.Fprintf(&b, "  This is refused as a risk, unless --%s accepts it.\n", printable(f.Flag))
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func (c *standbyCommands) checkCommand() *cobra.Command {
	var flags startFlags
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
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.add(own, c.subject)
	cmd.Flags().AddFlagSet(own)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		r, given := new(adminpb.CheckFollowingRequest), false
		own.VisitAll(func(f *pflag.Flag) { given = given || f.Changed })
		if given {
			if r.Start, err = flags.request(c.app.environ); err != nil {
				return err
			}
		}
		return c.check(cmd.Context(), r)
	}
	return cmd
}

func (c *standbyCommands) check(ctx context.Context, r *adminpb.CheckFollowingRequest) error {
	c.allowForSource()
	srv, err := c.conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	resp, err := call(ctx, srv, adminpb.NewPreflightClient(c.through(srv)).CheckFollowing, r)
	if err != nil {
		return err
	}
	findings := findingsOf(resp)
	switch {
	case c.format == outputJSON:
		err = writeJSON(c.app.stdout, map[string]any{"findings": findings})
	case len(findings) == 0:
		_, err = fmt.Fprintln(c.app.stdout, "The check found nothing.")
	default:
		err = writeFindings(c.app.stdout, findings)
	}
	if err == nil && slices.ContainsFunc(findings, findingJSON.isError) {
		return failf(exitPrecondition, "the check has found an error")
	}
	return err
}

// preflight prints the findings of a check, and never stops the command: the server itself refuses
// what is unsafe or cannot succeed, so errors are left to it. It returns nil if there was no check.
func (c *standbyCommands) preflight(ctx context.Context, srv *admin, r *adminpb.CheckFollowingRequest) []findingJSON {
	limited, cancel := context.WithTimeout(ctx, min(preflightTimeout, srv.timeout))
	defer cancel()
	resp, err := adminpb.NewPreflightClient(c.through(srv)).CheckFollowing(limited, r)
	if code := status.Code(err); code == codes.DeadlineExceeded || code == codes.Unavailable {
		fmt.Fprintln(c.app.stderr, "Warning:", c.command("check"), "got no answer:", printable(status.Convert(err).Message()))
	}
	if err != nil { // An earlier release has no check, and the change meets any other error too.
		return nil
	}
	findings := findingsOf(resp)
	// The server's answer has the errors, and the risks of a promotion.
	inAnswer := func(f findingJSON) bool { return f.isError() || f.Flag != "" && r.Start == nil }
	_ = writeFindings(c.app.stderr, slices.DeleteFunc(slices.Clone(findings), inAnswer)) // as for any warning
	return findings
}
