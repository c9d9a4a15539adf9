package main

import (
	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func allowMoveCommand(e env) *cobra.Command {
	var revoke bool
	cmd := &cobra.Command{
		Use:   "allow-move NAME",
		Short: "Let a tenant move to another cluster",
		Long: `Any user of a tenant can have another cluster follow it. To promote that cluster, the user must fence
the tenant, which needs this consent. --revoke prevents new fences, and leaves one that is set.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeTenant(cmd.Context(), e, args[0], (*admin).AllowMove, &adminpb.AllowMoveRequest{Name: args[0], Revoke: revoke})
		},
	}
	cmd.Flags().BoolVar(&revoke, "revoke", false, "take the consent back")
	return cmd
}

func unfenceCommand(e env) *cobra.Command {
	return &cobra.Command{
		Use:   "unfence NAME",
		Short: "Put a fenced tenant back into service",
		Long: `Lift the fence that a move to another cluster has left on a tenant. If that cluster was promoted or
still can be, BOTH then accept writes.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeTenant(cmd.Context(), e, args[0], (*admin).Unfence, &adminpb.UnfenceRequest{Name: args[0]})
		},
	}
}

// departureText is the note after a tenant's users.
func departureText(t *adminpb.Tenant) string {
	switch {
	case t.Fenced:
		return " (fenced)"
	case t.MoveAllowed:
		return " (may move out)"
	}
	return ""
}
