package main

import (
	"context"
	"slices"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func limitCommand(a *app) *cobra.Command {
	cmd := group("limit", "Bound the requests, watchers and leases of users", "")
	list, none := limitList{a.newEnv(cmd)}, new(int64)
	setting := &limitSet{limitList: list}
	removal := &limitSet{limitList: list, limit: adminpb.Limit{RequestsPerSecond: none, BytesPerSecond: none, Watchers: none, Leases: none}}
	set := &cobra.Command{
		Use:   "set USER",
		Short: "Set or change the limits of a user",
		Long: `Bound the load of USER while authentication is enabled. --leases applies to the cluster, and the
other bounds to each node and proxy. A bound that is not given keeps its value.`,
		Example: "  hawser limit set alice --requests-per-second 500 --bytes-per-second 10MiB --watchers 1000 --leases 100",
		Args:    cobra.ExactArgs(1),
		RunE:    fetchAndPrint(setting),
	}
	addLimitFlags(set, &setting.limit)
	setting.names.addFlag(set)
	remove := &cobra.Command{Use: "remove USER", Short: "Remove all limits of a user", Args: cobra.ExactArgs(1), RunE: fetchAndPrint(removal)}
	removal.names.addFlag(remove)
	a.addWithOutput(cmd, set, remove, &cobra.Command{Use: "list", Short: "List the limits of all users", Args: cobra.NoArgs, RunE: fetchAndPrint(list)})
	return cmd
}

func addLimitFlags(cmd *cobra.Command, r *adminpb.Limit) {
	addBoundFlag(cmd, &r.RequestsPerSecond, "requests-per-second", false, "most requests per second on each server")
	addBoundFlag(cmd, &r.BytesPerSecond, "bytes-per-second", true, "most bytes of requests and responses per second on each server")
	addBoundFlag(cmd, &r.Watchers, "watchers", false, "most watchers on each server")
	addBoundFlag(cmd, &r.Leases, "leases", false, "most leases in the cluster")
}

// limitJSON has 0 for no bound.
type limitJSON struct {
	User              string `json:"user"`
	RequestsPerSecond int64  `json:"requests_per_second"`
	BytesPerSecond    int64  `json:"bytes_per_second"`
	Watchers          int64  `json:"watchers"`
	Leases            int64  `json:"leases"`
}

// limitList is `limit list`.
type limitList struct{ env }

func (limitList) fetch(ctx context.Context, srv *admin) ([]limitJSON, error) {
	resp, err := call(ctx, srv, srv.quotas().ListLimits, &adminpb.ListLimitsRequest{})
	limits := []limitJSON{}
	for _, u := range resp.GetLimits() {
		limits = append(limits, limitJSON{u.User, u.GetRequestsPerSecond(), u.GetBytesPerSecond(), u.GetWatchers(), u.GetLeases()})
	}
	return limits, err
}

func (c limitList) print(limits []limitJSON) {
	var rows [][]string
	for _, j := range limits {
		rows = append(rows, []string{
			countBoundText(j.RequestsPerSecond), sizeBoundText(j.BytesPerSecond), countBoundText(j.Watchers), countBoundText(j.Leases), adminpb.KeyText([]byte(j.User)),
		})
	}
	c.out.json(map[string]any{"limits": limits})
	c.out.table([]string{"REQUESTS/S", "BYTES/S", "WATCHERS", "LEASES", "USER"}, rows)
}

// limitSet is `limit set` and, with bounds of 0, `limit remove`. It shows its user's limits afterwards.
type limitSet struct {
	limitList
	names keyFormat
	limit adminpb.Limit
}

func (c *limitSet) parse(_ *pflag.FlagSet, args []string) error {
	if r := &c.limit; r.RequestsPerSecond == nil && r.BytesPerSecond == nil && r.Watchers == nil && r.Leases == nil {
		return failf(exitUsage, "give at least one of --requests-per-second, --bytes-per-second, --watchers and --leases")
	}
	user, err := c.names.argument(args[0], c.stderr)
	if c.limit.User = string(user); !utf8.Valid(user) {
		return failf(exitUsage, "the user's name %q is not valid UTF-8", user)
	}
	return err
}

func (c *limitSet) fetch(ctx context.Context, srv *admin) ([]limitJSON, error) {
	if _, err := call(ctx, srv, srv.quotas().SetLimit, &adminpb.SetLimitRequest{Limit: &c.limit}); err != nil {
		return nil, err
	}
	limits, err := c.limitList.fetch(ctx, srv)
	return slices.DeleteFunc(limits, func(l limitJSON) bool { return l.User != c.limit.User }), err
}

func (c *limitSet) print(limits []limitJSON) {
	if c.out.isJSON() || len(limits) > 0 {
		c.limitList.print(limits)
	} else {
		c.out.line("Removed the limits of %q.", c.limit.User)
	}
}
