package main

import (
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// tenantSet is `tenant set`. It shows the tenant afterwards.
type tenantSet struct {
	env
	request       adminpb.SetTenantRequest
	retention     time.Duration
	historyAction string
}

func tenantSetCommand(e env) *cobra.Command {
	c := &tenantSet{env: e}
	return c.addFlags(&cobra.Command{
		Use:     "set NAME",
		Short:   "Change the users, retention, history quota or limits of a tenant",
		Example: "  hawser tenant set team-a --users alice,bob --retention 10m",
		Args:    cobra.ExactArgs(1),
		RunE:    c.run,
	})
}

func (c *tenantSet) addFlags(cmd *cobra.Command) *cobra.Command {
	r, flags := &c.request, cmd.Flags()
	r.Limit, r.HistoryQuota = new(adminpb.Limit), new(adminpb.HistoryQuota)
	flags.StringSliceVar(&r.Users, "users", nil, "all users of the tenant")
	flags.StringSliceVar(&r.ReadOnlyUsers, "read-only-users", nil, "all users of the tenant who may only read; they need not be in --users")
	durationVar(flags, &c.retention, "retention", 0, "age at which the tenant's history is compacted (for a new tenant, the setting tenant-retention)")
	addBoundFlag(cmd, &r.HistoryQuota.Bytes, "history-quota", sizeBound, "most bytes of old versions that the tenant may keep")
	flags.Var(choice(&c.historyAction, historyAction(false), historyAction(true)), "history-action", "above the history quota, compact the tenant early or refuse its puts (compact for a new tenant)")
	addLimitFlags(cmd, r.Limit)
	addTenantRiskFlags(cmd, &r.AllowExposedKeys, &r.AllowLostLeases)
	return cmd
}

func addTenantRiskFlags(cmd *cobra.Command, exposedKeys, lostLeases *bool) {
	cmd.Flags().BoolVar(exposedKeys, string(risk.AllowExposedKeys), false, "accept that the roles of users outside a tenant cover its keys")
	cmd.Flags().BoolVar(lostLeases, string(risk.AllowLostLeases), false, "accept that leases end or cannot be renewed, which deletes their keys")
}

// complete fills in the request's fields that are no flag's value.
func (c *tenantSet) complete(flags *pflag.FlagSet, name string) error {
	if flags.Changed("retention") && (c.retention < time.Second || c.retention%time.Second != 0) {
		return failf(exitUsage, "--retention: must be whole seconds, and at least one")
	}
	r := &c.request
	r.Name, r.RetentionSeconds = name, int64(c.retention/time.Second)
	r.SetUsers, r.SetReadOnly = flags.Changed("users"), flags.Changed("read-only-users")
	if c.historyAction != "" {
		r.HistoryQuota.Refuse = new(c.historyAction == historyAction(true))
	}
	return checkNames(slices.Concat(r.Users, r.ReadOnlyUsers, []string{name})...)
}

// run makes the change. It refuses flags that ask for none.
func (c *tenantSet) run(cmd *cobra.Command, args []string) error {
	if err := c.complete(cmd.Flags(), args[0]); err != nil {
		return err
	}
	if r := &c.request; !r.SetUsers && !r.SetReadOnly && r.RetentionSeconds == 0 && proto.Size(r.Limit)+proto.Size(r.HistoryQuota) == 0 {
		return failf(exitUsage, "give --users, --read-only-users, --retention, --history-quota, --history-action or a limit")
	}
	return changeTenant(cmd.Context(), c.env, args[0], (*admin).SetTenant, &c.request)
}

// tenantCreateCommand has the flags of `tenant set` too.
func tenantCreateCommand(e env) *cobra.Command {
	c := &tenantSet{env: e}
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a tenant",
		Long: `Create a tenant whose users see the keys under --prefix as a whole etcd. Authentication must be
enabled, and the users must exist. The command refuses a prefix that has keys or that the roles of other
users cover, and users whose leases would expire.`,
		Example: "  hawser tenant create team-a --prefix /tenants/a/ --users alice",
		Args:    cobra.ExactArgs(1),
	}
	prefixText := cmd.Flags().String("prefix", "", "where the tenant's keys are stored; it cannot change")
	adoptKeys := cmd.Flags().Bool(string(risk.AdoptKeys), false, "accept that the keys under the prefix become the tenant's")
	e.keyFormat.addFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := c.complete(cmd.Flags(), args[0]); err != nil {
			return err
		}
		prefix, err := e.decodeKey(*prefixText)
		if err != nil {
			return err
		} else if len(prefix) == 0 {
			return failf(exitUsage, "give --prefix, such as /tenants/a/")
		}
		r := &c.request
		return changeTenant(cmd.Context(), e, r.Name, (*admin).CreateTenant, &adminpb.CreateTenantRequest{
			Name: r.Name, Prefix: prefix, Users: r.Users, ReadOnlyUsers: r.ReadOnlyUsers, RetentionSeconds: r.RetentionSeconds, Limit: r.Limit, HistoryQuota: r.HistoryQuota,
			AdoptKeys: *adoptKeys, AllowExposedKeys: r.AllowExposedKeys, AllowLostLeases: r.AllowLostLeases,
		})
	}
	return c.addFlags(cmd)
}
