package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) tenantCommand() *cobra.Command {
	t := &tenantCommands{stdout: a.stdout, conn: &connection{environ: a.environ}}
	cmd := &cobra.Command{Use: "tenant", Short: "Give users a private keyspace under a prefix", RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() }}
	t.conn.addFlags(cmd)
	create := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a tenant",
		Long: `Create a tenant whose users see the keys under --prefix as a whole etcd. Authentication must be
enabled, and the users must exist. The command refuses a prefix that has keys or that the roles of other
users cover, and users whose leases would expire.`,
		Example: "  hawser tenant create team-a --prefix /tenants/a/ --users alice",
		Args:    cobra.ExactArgs(1), RunE: t.create,
	}
	create.Flags().StringVar(&t.prefix, "prefix", "", "where the tenant's keys are stored; it cannot change")
	create.Flags().BoolVar(&t.adopt, string(risk.AdoptKeys), false, "accept that the keys under the prefix become the tenant's")
	t.keys.addFlag(create)
	set := &cobra.Command{
		Use: "set NAME", Short: "Change the users, retention, history quota or limits of a tenant", Example: "  hawser tenant set team-a --users alice,bob --retention 10m",
		Args: cobra.ExactArgs(1), RunE: t.set,
	}
	for _, sub := range []*cobra.Command{create, set} {
		sub.Flags().StringSliceVar(&t.users, "users", nil, "all users of the tenant")
		sub.Flags().StringSliceVar(&t.readOnly, "read-only-users", nil, "all users of the tenant who may only read; they need not be in --users")
		durationVar(sub.Flags(), &t.retention, "retention", 0, "age at which the tenant's history is compacted (for a new tenant, the setting tenant-retention)")
		addBoundFlag(sub, &t.history.Bytes, "history-quota", true, "most bytes of old versions that the tenant may keep")
		sub.Flags().Var(historyActionFlag{&t.history.Refuse}, "history-action", "above the history quota, compact the tenant early or refuse its puts (compact for a new tenant)")
		addLimitFlags(sub, &t.limit)
	}
	list := &cobra.Command{
		Use: "list [NAME]", Short: "List the tenants", Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.show(cmd.Context(), strings.Join(args, ""), nil)
		},
	}
	remove := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a tenant",
		Long: `Release the tenant's users, end its watches, and revoke its leases. Its keys stay unless --delete-keys
is given, so the command refuses if any of them has a lease. If the command is interrupted, run it again.`,
		Args: cobra.ExactArgs(1), RunE: t.remove,
	}
	remove.Flags().BoolVar(&t.deleteKeys, "delete-keys", false, "also delete all keys under the tenant's prefix")
	for _, sub := range []*cobra.Command{create, set, remove} {
		sub.Flags().BoolVar(&t.exposed, string(risk.AllowExposedKeys), false, "accept that the roles of users outside a tenant cover its keys")
		sub.Flags().BoolVar(&t.lostLeases, string(risk.AllowLostLeases), false, "accept that leases end or cannot be renewed, which deletes their keys")
	}
	for _, sub := range []*cobra.Command{create, list, set, t.compactCommand(), a.tenantImportCommand(t), t.allowMoveCommand(), t.unfenceCommand(), remove} {
		t.format.addFlag(sub)
		cmd.AddCommand(sub)
	}
	cmd.AddCommand(a.tenantMoveCommands(t.conn)...)
	for _, sub := range cmd.Commands() {
		if sub != create {
			acceptTenantID(sub, t.conn, sub == remove || sub.Name() == "abandon")
		}
	}
	return cmd
}

// tenantCommands is the subcommands of `tenant` and their flags.
type tenantCommands struct {
	stdout     io.Writer
	conn       *connection
	format     outputFormat
	keys       keyFormat
	prefix     string
	users      []string
	readOnly   []string
	retention  time.Duration
	limit      adminpb.Limit
	history    adminpb.HistoryQuota
	deleteKeys bool
	// These accept risks.
	adopt, exposed, lostLeases bool
}

// retentionSeconds returns --retention, or 0 if it is not given.
func (t *tenantCommands) retentionSeconds(cmd *cobra.Command) (int64, error) {
	d := t.retention
	if cmd.Flags().Changed("retention") && (d < time.Second || d%time.Second != 0) {
		return 0, failf(exitUsage, "--retention: must be whole seconds, and at least one")
	}
	return int64(d / time.Second), nil
}

func (t *tenantCommands) create(cmd *cobra.Command, args []string) error {
	retention, err := t.retentionSeconds(cmd)
	if err != nil {
		return err
	}
	prefix, err := t.keys.argument(t.prefix, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	if len(prefix) == 0 {
		return failf(exitUsage, "give --prefix, such as /tenants/a/")
	}
	return t.show(cmd.Context(), args[0], func(srv *admin) error {
		_, err := call(cmd.Context(), srv, srv.CreateTenant, &adminpb.CreateTenantRequest{
			Name: args[0], Prefix: prefix, Users: t.users, ReadOnlyUsers: t.readOnly, RetentionSeconds: retention, Limit: &t.limit, HistoryQuota: &t.history,
			AdoptKeys: t.adopt, AllowExposedKeys: t.exposed, AllowLostLeases: t.lostLeases,
		})
		return err
	})
}

func (t *tenantCommands) set(cmd *cobra.Command, args []string) error {
	retention, err := t.retentionSeconds(cmd)
	if err != nil {
		return err
	}
	r := &adminpb.SetTenantRequest{Name: args[0], Users: t.users, SetUsers: cmd.Flags().Changed("users"), RetentionSeconds: retention, Limit: &t.limit, HistoryQuota: &t.history}
	r.ReadOnlyUsers, r.SetReadOnly = t.readOnly, cmd.Flags().Changed("read-only-users")
	r.AllowExposedKeys, r.AllowLostLeases = t.exposed, t.lostLeases
	if !r.SetUsers && !r.SetReadOnly && retention == 0 && proto.Size(r.Limit)+proto.Size(r.HistoryQuota) == 0 {
		return failf(exitUsage, "give --users, --read-only-users, --retention, --history-quota, --history-action or a limit")
	}
	return t.show(cmd.Context(), args[0], func(srv *admin) error {
		_, err := call(cmd.Context(), srv, srv.SetTenant, r)
		return err
	})
}

func (t *tenantCommands) open(ctx context.Context, name string) (*admin, error) {
	for _, text := range slices.Concat(t.users, t.readOnly, []string{name}) {
		if !utf8.ValidString(text) {
			return nil, failf(exitUsage, "the name %q is not valid UTF-8", text)
		}
	}
	return t.conn.open(ctx)
}

// tenantJSON has 0 for no bound.
type tenantJSON struct {
	Name              string   `json:"name"`
	Prefix            []byte   `json:"prefix"`
	Users             []string `json:"users"`
	RetentionSeconds  int64    `json:"retention_seconds"`
	CompactedRevision int64    `json:"compacted_revision"`
	Removing          bool     `json:"removing"`
	ID                uint64   `json:"id"`
	RequestsPerSecond int64    `json:"requests_per_second"`
	BytesPerSecond    int64    `json:"bytes_per_second"`
	Watchers          int64    `json:"watchers"`
	Leases            int64    `json:"leases"`
	ReadOnlyUsers     []string `json:"read_only_users"`
	HistoryQuotaBytes int64    `json:"history_quota_bytes"`
	HistoryAction     string   `json:"history_action"`
	// Size is null if the server does not measure it.
	Size        *tenantSizeJSON `json:"size"`
	Importing   bool            `json:"importing"`
	MoveAllowed bool            `json:"move_allowed"`
	Fenced      bool            `json:"fenced"`
}

// show makes a change, unless it is nil, and shows the tenant of a name, or all.
func (t *tenantCommands) show(ctx context.Context, name string, change func(*admin) error) error {
	srv, err := t.open(ctx, name)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	if change != nil {
		if err := change(srv); err != nil {
			return err
		}
	}
	resp, err := call(ctx, srv, srv.ListTenants, &adminpb.ListTenantsRequest{Name: name})
	if err != nil {
		return err
	}
	if t.format == outputJSON {
		return writeJSON(t.stdout, map[string][]tenantJSON{"tenants": tenantsJSON(resp.Tenants)})
	}
	return writeTenants(t.stdout, resp.Tenants)
}

func tenantsJSON(tenants []*adminpb.Tenant) []tenantJSON {
	all := []tenantJSON{}
	for _, t := range tenants {
		all = append(all, tenantJSON{
			t.Name, t.Prefix, append([]string{}, t.Users...), t.RetentionSeconds, t.Compacted, t.Removing, t.Id,
			t.Limit.GetRequestsPerSecond(), t.Limit.GetBytesPerSecond(), t.Limit.GetWatchers(), t.Limit.GetLeases(),
			append([]string{}, t.ReadOnlyUsers...),
			t.HistoryQuota.GetBytes(), historyAction(t.HistoryQuota.GetRefuse()), tenantSizeOf(t.Size), t.Importing,
			t.MoveAllowed, t.Fenced,
		})
	}
	return all
}

func writeTenants(w io.Writer, tenants []*adminpb.Tenant) error {
	var rows [][]string
	for _, t := range tenantsJSON(tenants) {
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
		rows = append(rows, append([]string{
			strconv.FormatUint(t.ID, 10), t.Name, adminpb.KeyText(t.Prefix), (time.Duration(t.RetentionSeconds) * time.Second).String(), strconv.FormatInt(t.CompactedRevision, 10),
			countBoundText(t.RequestsPerSecond), sizeBoundText(t.BytesPerSecond), countBoundText(t.Watchers), countBoundText(t.Leases), users + t.departureText(),
		}, t.historyCells()...))
	}
	return writeTable(w, []string{"ID", "TENANT", "PREFIX", "RETENTION", "COMPACTED", "REQUESTS/S", "BYTES/S", "WATCHERS", "LEASES", "USERS", "LIVE", "HISTORY", "UNFREED", "HISTORY QUOTA"}, rows)
}

func (t *tenantCommands) remove(cmd *cobra.Command, args []string) error {
	srv, err := t.open(cmd.Context(), args[0])
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	r := &adminpb.RemoveTenantRequest{Name: args[0], DeleteKeys: t.deleteKeys, AllowExposedKeys: t.exposed, AllowLostLeases: t.lostLeases}
	var leases, keys int64
	for done := false; !done; {
		resp, err := call(cmd.Context(), srv, srv.RemoveTenant, r)
		if err != nil {
			return err
		}
		r.Id, done, leases, keys = resp.Id, resp.Done, leases+resp.RevokedLeases, keys+resp.DeletedKeys
	}
	if t.format == outputJSON {
		return writeJSON(t.stdout, map[string]any{"name": r.Name, "revoked_leases": leases, "deleted_keys": keys})
	}
	fate := "Its keys without a lease remain."
	if t.deleteKeys {
		fate = fmt.Sprintf("Other keys deleted: %d.", keys)
	}
	_, err = fmt.Fprintf(t.stdout, "Removed tenant %s. Leases revoked: %d. %s\n", r.Name, leases, fate)
	return err
}
