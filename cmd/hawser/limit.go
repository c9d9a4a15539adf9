package main

import (
	"slices"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func limitCommand(a *app) *cobra.Command {
	cmd := group("limit", "Bound the requests, watchers and leases of users", "")
	e, none := a.newEnv(cmd), new(int64)
	var limit adminpb.Limit
	set := &cobra.Command{
		Use:   "set USER",
		Short: "Set or change the limits of a user",
		Long: `Bound the load of USER while authentication is enabled. --leases applies to the cluster, and the
other bounds to each node and proxy. A bound that is not given keeps its value.`,
		Example: "  hawser limit set alice --requests-per-second 500 --bytes-per-second 10MiB --watchers 1000 --leases 100",
		Args:    cobra.ExactArgs(1),
		RunE:    e.settingLimit(&limit),
	}
	addLimitFlags(set, &limit)
	a.keyFormat.addFlag(set)
	removal := e.settingLimit(&adminpb.Limit{RequestsPerSecond: none, BytesPerSecond: none, Watchers: none, Leases: none})
	remove := &cobra.Command{Use: "remove USER", Short: "Remove all limits of a user", Args: cobra.ExactArgs(1), RunE: removal}
	a.keyFormat.addFlag(remove)
	a.addWithOutput(cmd, set, remove, &cobra.Command{Use: "list", Short: "List the limits of all users", Args: cobra.NoArgs, RunE: showing(e, (*admin).ListLimits, e.printLimits)})
	return cmd
}

func addLimitFlags(cmd *cobra.Command, r *adminpb.Limit) {
	addBoundFlag(cmd, &r.RequestsPerSecond, "requests-per-second", countBound, "most requests per second on each server")
	addBoundFlag(cmd, &r.BytesPerSecond, "bytes-per-second", sizeBound, "most bytes of requests and responses per second on each server")
	addBoundFlag(cmd, &r.Watchers, "watchers", countBound, "most watchers on each server")
	addBoundFlag(cmd, &r.Leases, "leases", countBound, "most leases in the cluster")
}

// limitFields are the bounds of a limit in JSON, which has 0 for none.
var limitFields = []string{"requests_per_second", "bytes_per_second", "watchers", "leases"}

// limitCells are those bounds in a table.
func limitCells(l *adminpb.Limit) []string {
	return []string{countBound.text(l.GetRequestsPerSecond()), sizeBound.text(l.GetBytesPerSecond()), countBound.text(l.GetWatchers()), countBound.text(l.GetLeases())}
}

// printLimits prints the answer of `limit list`.
func (e env) printLimits(resp *adminpb.ListLimitsResponse) {
	e.out.json(object{{"limits", each(resp.Limits, func(l *adminpb.Limit) object { return fields(l, "user").and(l, limitFields...) })}})
	e.out.table([]string{"REQUESTS/S", "BYTES/S", "WATCHERS", "LEASES", "USER"}, each(resp.Limits, func(l *adminpb.Limit) []string {
		return append(limitCells(l), adminpb.KeyText([]byte(l.User)))
	}))
}

// settingLimit returns `limit set` and, for bounds of 0, `limit remove`. It prints the limits that the user then has.
func (e env) settingLimit(r *adminpb.Limit) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		if r.RequestsPerSecond == nil && r.BytesPerSecond == nil && r.Watchers == nil && r.Leases == nil {
			return failf(exitUsage, "give at least one of --requests-per-second, --bytes-per-second, --watchers and --leases")
		}
		user, err := e.decodeKey(args[0])
		if r.User = string(user); !utf8.Valid(user) {
			return failf(exitUsage, "the user's name %q is not valid UTF-8", user)
		}
		if err == nil {
			_, err = ask(cmd.Context(), e, (*admin).SetLimit, &adminpb.SetLimitRequest{Limit: r})
		}
		if err != nil {
			return err
		}
		return show(cmd.Context(), e, (*admin).ListLimits, &adminpb.ListLimitsRequest{}, func(resp *adminpb.ListLimitsResponse) {
			resp.Limits = slices.DeleteFunc(resp.Limits, func(l *adminpb.Limit) bool { return l.User != r.User })
			if e.out.isJSON() || len(resp.Limits) > 0 {
				e.printLimits(resp)
			} else {
				e.out.line("Removed the limits of %q.", r.User)
			}
		})
	}
}
