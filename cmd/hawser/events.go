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

// clusterEvents is `cluster events`.
type clusterEvents struct {
	env
	request adminpb.ListEventsRequest
}

func clusterEventsCommand(e env) *cobra.Command {
	c := &clusterEvents{env: e}
	cmd := &cobra.Command{
		Use:   "events [KIND...]",
		Short: "Show the last restarts, elections, lost members, splits, moves, alarms and changed settings",
		Long: `Show the last events of the cluster, the newest first. The command needs no quorum. The kinds are:
` + strings.Join(inspect.EventKinds, ", ") + ".",
		ValidArgs: inspect.EventKinds,
		RunE:      c.run,
	}
	cmd.Flags().Uint32Var(&c.request.Limit, "limit", 50, "number of events")
	return cmd
}

// run lists the events of some kinds, or of all.
func (c *clusterEvents) run(cmd *cobra.Command, kinds []string) error {
	if c.request.Limit == 0 || c.request.Limit > inspect.MaxListedEvents {
		return failf(exitUsage, "--limit must be between 1 and %d", inspect.MaxListedEvents)
	}
	for _, kind := range kinds {
		if !slices.Contains(inspect.EventKinds, kind) {
			return failf(exitUsage, "unknown kind of event %q; use %s", kind, strings.Join(inspect.EventKinds, ", "))
		}
	}
	c.request.Kinds = kinds
	return show(cmd.Context(), c.env, (*admin).ListEvents, &c.request, c.print)
}

func (c *clusterEvents) print(resp *adminpb.ListEventsResponse) {
	event := func(e *adminpb.ClusterEvent) object {
		return fields(e, "unix_ms", "late", "kind", "message", "node_id", "observers,null")
	}
	servers := warnOfServers(c.stderr, resp.Servers)
	c.out.json(object{{"events", each(resp.Events, event)}, {"servers", servers}})
	names := map[uint64]string{}
	for _, s := range resp.Servers {
		names[s.GetId()] = s.GetName()
	}
	var rows [][]string
	for _, e := range resp.Events {
		at := time.UnixMilli(e.UnixMs).UTC().Format(time.RFC3339)
		if e.Late {
			at += " or earlier"
		}
		rows = append(rows, []string{at, e.Kind, observersText(e.Observers, names), e.Message})
	}
	if len(rows) == 0 {
		c.out.line("No such events.")
	} else {
		c.out.table([]string{"TIME", "KIND", "NOTICED BY", "EVENT"}, rows)
	}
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
