package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

func clusterEventsCommand(e env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "events [KIND...]",
		Short: "Show the last restarts, elections, lost members, splits, moves, alarms and changed settings",
		Long: `Show the last events of the cluster, the newest first. The command needs no quorum. The kinds are:
` + strings.Join(inspect.EventKinds, ", ") + ".",
		ValidArgs: inspect.EventKinds,
	}
	limit := cmd.Flags().Uint32("limit", 50, "number of events")
	cmd.RunE = func(cmd *cobra.Command, kinds []string) error {
		if *limit == 0 || *limit > inspect.MaxListedEvents {
			return failf(exitUsage, "--limit must be between 1 and %d", inspect.MaxListedEvents)
		}
		for _, kind := range kinds {
			if !slices.Contains(inspect.EventKinds, kind) {
				return failf(exitUsage, "unknown kind of event %q; use %s", kind, strings.Join(inspect.EventKinds, ", "))
			}
		}
		return show(cmd.Context(), e, (*admin).ListEvents, &adminpb.ListEventsRequest{Limit: *limit, Kinds: kinds}, e.printEvents)
	}
	return cmd
}

// printEvents prints the answer of `cluster events`.
func (e env) printEvents(resp *adminpb.ListEventsResponse) {
	events := each(resp.Events, func(x *adminpb.ClusterEvent) object {
		return fields(x, "unix_ms", "late", "kind", "message", "node_id", "observers,null")
	})
	e.out.json(object{{"events", events}, {"servers", warnOfServers(e.stderr, resp.Servers)}})
	if len(events) == 0 {
		e.out.line("No such events.")
		return
	}
	names := map[uint64]string{}
	for _, s := range resp.Servers {
		names[s.GetId()] = s.GetName()
	}
	e.out.table([]string{"TIME", "KIND", "NOTICED BY", "EVENT"}, each(resp.Events, func(x *adminpb.ClusterEvent) []string {
		at := time.UnixMilli(x.UnixMs).UTC().Format(time.RFC3339)
		if x.Late {
			at += " or earlier"
		}
		return []string{at, x.Kind, observersText(x.Observers, names), x.Message}
	}))
}

// observersText names a few members, and counts more.
func observersText(ids []uint64, names map[uint64]string) string {
	if len(ids) > 3 {
		return fmt.Sprintf("%d members", len(ids))
	}
	list := each(ids, func(id uint64) string { return cmp.Or(names[id], fmt.Sprintf("%x", id)) })
	slices.Sort(list)
	return strings.Join(list, ",")
}
