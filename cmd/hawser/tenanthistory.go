package main

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func tenantCompactCommand(e env) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "compact (NAME | --all)",
		Short: "Discard the history of a tenant",
		Long: `Compact a tenant at its last change. Reads of earlier revisions then fail, and so do the tenant's
watchers that are behind. The space returns within about a minute, or at once with "etcdctl defrag",
unless a backup or a standby still holds that history.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := strings.Join(args, "")
			if all == (name != "") {
				return failf(exitUsage, "give the name of a tenant, or --all")
			}
			return changeTenant(cmd.Context(), e, name, (*admin).CompactTenants, &adminpb.CompactTenantsRequest{Name: name, All: all})
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "compact every tenant")
	return cmd
}

// historyAction names what happens above a history quota.
func historyAction(refuse bool) string {
	if refuse {
		return "refuse"
	}
	return "compact"
}

// historyCells returns the sizes and the history quota for a table. An incomplete size ends in "+".
func historyCells(t *adminpb.Tenant) []string {
	quota := sizeBound.text(t.HistoryQuota.GetBytes())
	if t.HistoryQuota.GetBytes() > 0 {
		quota += " (" + historyAction(t.HistoryQuota.GetRefuse()) + ")"
	}
	if t.Size == nil {
		return []string{"?", "?", "?", quota}
	}
	text := func(bytes int64) string {
		if t.Size.Incomplete {
			return sizeText(uint64(bytes)) + "+"
		}
		return sizeText(uint64(bytes))
	}
	return []string{text(t.Size.LiveBytes), text(t.Size.HistoryBytes), text(t.Size.UnfreedBytes), quota}
}
