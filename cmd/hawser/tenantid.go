package main

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// tenantIDPrefix marks a tenant's ID. No name has a colon.
const tenantIDPrefix = "id:"

// acceptTenantID lets the first argument of a command be a tenant's ID instead of its name.
func (e env) acceptTenantID(cmd *cobra.Command, deletes bool) {
	next := cmd.PreRun
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		if len(args) > 0 {
			args[0], err = e.tenantName(cmd.Context(), args[0], deletes)
		}
		if err == nil && next != nil {
			next(cmd, args)
		}
		return err
	}
}

// tenantName returns the name of the tenant that a user has given by name or ID. It refuses an invalid name.
//
// A name may be a number too, and that of a removed tenant must not lead to another. So a bare number is an ID
// only where no tenant has such a name, and never for a command that deletes keys.
func (e env) tenantName(ctx context.Context, text string, deletes bool) (string, error) {
	text = withoutQuotes(text)
	digits, marked := strings.CutPrefix(text, tenantIDPrefix)
	id, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return text, checkNames(text)
	}
	defer e.conn.close() // The command may connect with other timeouts.
	list, err := ask(ctx, e, (*admin).ListTenants, &adminpb.ListTenantsRequest{})
	if err != nil && (marked || !e.conn.isOpen) {
		return "", err
	}
	tenants := list.GetTenants() // Without the list, a number is a name.
	i := slices.IndexFunc(tenants, func(t *adminpb.Tenant) bool { return t.Id == id })
	switch {
	case marked && i < 0:
		return "", failf(exitNotFound, `there is no tenant with the ID %d: see "hawser tenant list"`, id)
	case marked:
		return tenants[i].Name, nil
	case i < 0, slices.ContainsFunc(tenants, func(t *adminpb.Tenant) bool { return t.Name == text }):
		return text, nil
	case deletes, slices.ContainsFunc(tenants, hasNumberAsName):
		return "", failf(exitNotFound, "tenant %q does not exist; if you mean tenant %q, which has that ID, give its name or %s%d", text, tenants[i].Name, tenantIDPrefix, id)
	}
	return tenants[i].Name, nil
}

func hasNumberAsName(t *adminpb.Tenant) bool { return strings.Trim(t.Name, "0123456789") == "" }
