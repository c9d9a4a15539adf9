package main

import (
	"context"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) limitCommand() *cobra.Command {
	l := &limitCommands{stdout: a.stdout, conn: &connection{environ: a.environ}}
	cmd := &cobra.Command{Use: "limit", Short: "Bound the requests, watchers and leases of users", RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() }}
	l.conn.addFlags(cmd)
	var r adminpb.Limit
	var names keyFormat
	set := &cobra.Command{
		Use:   "set USER",
		Short: "Set or change the limits of a user",
		Long: `Bound the load of USER while authentication is enabled. --leases applies to the cluster, and the
other bounds to each node and proxy. A bound that is not given keeps its value.`,
		Example: "  hawser limit set alice --requests-per-second 500 --bytes-per-second 10MiB --watchers 1000 --leases 100",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if r.RequestsPerSecond == nil && r.BytesPerSecond == nil && r.Watchers == nil && r.Leases == nil {
				return failf(exitUsage, "give at least one of --requests-per-second, --bytes-per-second, --watchers and --leases")
			}
			user, err := names.argument(args[0], a.stderr)
			if err != nil {
				return err
			}
			r.User = string(user)
			return l.run(cmd.Context(), &r)
		},
	}
	addLimitFlags(set, &r)
	list := &cobra.Command{
		Use: "list", Short: "List the limits of all users", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return l.run(cmd.Context(), nil) },
	}
	remove := &cobra.Command{
		Use: "remove USER", Short: "Remove all limits of a user", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			user, err := names.argument(args[0], a.stderr)
			if err != nil {
				return err
			}
			none := new(int64)
			return l.run(cmd.Context(), &adminpb.Limit{User: string(user), RequestsPerSecond: none, BytesPerSecond: none, Watchers: none, Leases: none})
		},
	}
	names.addFlag(set)
	names.addFlag(remove)
	for _, sub := range []*cobra.Command{set, list, remove} {
		l.format.addFlag(sub)
		cmd.AddCommand(sub)
	}
	return cmd
}

func addLimitFlags(cmd *cobra.Command, r *adminpb.Limit) {
	addBoundFlag(cmd, &r.RequestsPerSecond, "requests-per-second", false, "most requests per second on each server")
	addBoundFlag(cmd, &r.BytesPerSecond, "bytes-per-second", true, "most bytes of requests and responses per second on each server")
	addBoundFlag(cmd, &r.Watchers, "watchers", false, "most watchers on each server")
	addBoundFlag(cmd, &r.Leases, "leases", false, "most leases in the cluster")
}

// limitCommands is what the subcommands of `limit` share.
type limitCommands struct {
	stdout io.Writer
	conn   *connection
	format outputFormat
}

// limitJSON has 0 for no bound.
type limitJSON struct {
	User              string `json:"user"`
	RequestsPerSecond int64  `json:"requests_per_second"`
	BytesPerSecond    int64  `json:"bytes_per_second"`
	Watchers          int64  `json:"watchers"`
	Leases            int64  `json:"leases"`
}

// run makes a change and shows its user's limits, or without one shows all.
func (l *limitCommands) run(ctx context.Context, change *adminpb.Limit) error {
	if !utf8.ValidString(change.GetUser()) {
		return failf(exitUsage, "the user's name %q is not valid UTF-8", change.User)
	}
	srv, err := l.conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	if change != nil {
		if _, err := call(ctx, srv, srv.SetLimit, &adminpb.SetLimitRequest{Limit: change}); err != nil {
			return err
		}
	}
	resp, err := call(ctx, srv, srv.ListLimits, &adminpb.ListLimitsRequest{})
	if err != nil {
		return err
	}
	limits := []limitJSON{}
	var rows [][]string
	for _, u := range resp.Limits {
		if change != nil && u.User != change.User {
			continue
		}
		j := limitJSON{u.User, u.GetRequestsPerSecond(), u.GetBytesPerSecond(), u.GetWatchers(), u.GetLeases()}
		limits, rows = append(limits, j), append(rows, []string{
			countBoundText(j.RequestsPerSecond), sizeBoundText(j.BytesPerSecond), countBoundText(j.Watchers), countBoundText(j.Leases), adminpb.KeyText([]byte(j.User)),
		})
	}
	switch {
	case l.format == outputJSON:
		return writeJSON(l.stdout, map[string][]limitJSON{"limits": limits})
	case change != nil && len(limits) == 0:
		_, err = fmt.Fprintf(l.stdout, "Removed the limits of %q.\n", change.User)
		return err
	}
	return writeTable(l.stdout, []string{"REQUESTS/S", "BYTES/S", "WATCHERS", "LEASES", "USER"}, rows)
}
