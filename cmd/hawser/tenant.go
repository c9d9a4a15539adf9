package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func tenantCommand(a *app) *cobra.Command {
	cmd := group("tenant", "Give users a private keyspace under a prefix", "")
	e := a.newEnv(cmd)
	list := &cobra.Command{Use: "list [NAME]", Short: "List the tenants", Args: cobra.MaximumNArgs(1), RunE: func(cmd *cobra.Command, args []string) error {
		return e.showTenants(cmd.Context(), strings.Join(args, ""))
	}}
	a.addWithOutput(cmd, list, tenantSetCommand(e), tenantCompactCommand(e), tenantImportCommand(e), allowMoveCommand(e), unfenceCommand(e), tenantRemoveCommand(e))
	a.addWithOutput(cmd, tenantMoveCommands(e)...)
	for _, sub := range cmd.Commands() {
		e.acceptTenantID(sub, sub.Name() == "remove" || sub.Name() == "abandon")
	}
	a.addWithOutput(cmd, tenantCreateCommand(e)) // A new tenant has no ID yet.
	return cmd
}

// checkNames refuses the names of tenants and users that a request cannot carry.
func checkNames(names ...string) error {
	for _, name := range names {
		if !utf8.ValidString(name) {
			return failf(exitUsage, "the name %q is not valid UTF-8", name)
		}
	}
	return nil
}

// changeTenant makes a call that changes the tenant with a name, or all if that is empty, and then shows the result.
func changeTenant[Req, Resp any](ctx context.Context, e env, name string, method adminCall[Req, Resp], req Req) error {
	if _, err := ask(ctx, e, method, req); err != nil {
		return err
	}
	return e.showTenants(ctx, name)
}

// showTenants prints the tenant with a name, or all if that is empty.
func (e env) showTenants(ctx context.Context, name string) error {
	return show(ctx, e, (*admin).ListTenants, &adminpb.ListTenantsRequest{Name: name}, func(resp *adminpb.ListTenantsResponse) {
		e.out.json(object{{"tenants", each(resp.Tenants, tenantJSON)}})
		printTenants(&e.out, resp.Tenants)
	})
}

// tenantJSON has 0 for no bound. The size is null if the server does not measure it.
func tenantJSON(t *adminpb.Tenant) object {
	return fields(t, "name", "prefix,null", "users", "retention_seconds", "compacted_revision=compacted", "removing", "id").
		and(t.Limit, limitFields...).
		and(t, "read_only_users").
		and(t.HistoryQuota, "history_quota_bytes=bytes").
		with("history_action", historyAction(t.HistoryQuota.GetRefuse())).
		with("size", nullUnless(t.Size != nil, fields(t.Size, "live_bytes", "history_bytes", "unfreed_bytes", "incomplete"))).
		and(t, "importing", "move_allowed", "fenced")
}

func printTenants(out *output, tenants []*adminpb.Tenant) {
	var rows [][]string
	for _, t := range tenants {
		users := adminpb.KeyText([]byte(strings.Join(t.Users, ",")))
		switch {
		case t.Removing:
			users = "(being removed)"
		case t.Importing:
			users = "(being imported)"
		case len(t.Users) == 0:
			users = "-"
		case len(t.ReadOnlyUsers) > 0:
			users += " (read-only: " + adminpb.KeyText([]byte(strings.Join(t.ReadOnlyUsers, ","))) + ")"
		}
		identity := cells(t.Id, t.Name, adminpb.KeyText(t.Prefix), time.Duration(t.RetentionSeconds)*time.Second, t.Compacted)
		rows = append(rows, slices.Concat(identity, limitCells(t.Limit), cells(users+departureText(t)), historyCells(t)))
	}
	out.table([]string{"ID", "TENANT", "PREFIX", "RETENTION", "COMPACTED", "REQUESTS/S", "BYTES/S", "WATCHERS", "LEASES", "USERS", "LIVE", "HISTORY", "UNFREED", "HISTORY QUOTA"}, rows)
}

// tenantRemoveCommand repeats its request until the removal is done, and prints the sum of the answers.
func tenantRemoveCommand(e env) *cobra.Command {
	var request adminpb.RemoveTenantRequest
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a tenant",
		Long: `Release the tenant's users, end its watches, and revoke its leases. Its keys stay unless --delete-keys
is given, so the command refuses if any of them has a lease. If the command is interrupted, run it again.`,
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&request.DeleteKeys, "delete-keys", false, "also delete all keys under the tenant's prefix")
	addTenantRiskFlags(cmd, &request.AllowExposedKeys, &request.AllowLostLeases)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		request.Name = args[0]
		sum := new(adminpb.RemoveTenantResponse)
		for !sum.Done {
			resp, err := ask(cmd.Context(), e, (*admin).RemoveTenant, &request)
			if err != nil {
				return err
			}
			request.Id, sum.Done = resp.Id, resp.Done
			sum.RevokedLeases += resp.RevokedLeases
			sum.DeletedKeys += resp.DeletedKeys
		}
		fate := "Its keys without a lease remain."
		if request.DeleteKeys {
			fate = fmt.Sprintf("Other keys deleted: %d.", sum.DeletedKeys)
		}
		e.out.json(map[string]any{"name": request.Name, "revoked_leases": sum.RevokedLeases, "deleted_keys": sum.DeletedKeys})
		e.out.line("Removed tenant %s. Leases revoked: %d. %s", request.Name, sum.RevokedLeases, fate)
		return nil
	}
	return cmd
}
