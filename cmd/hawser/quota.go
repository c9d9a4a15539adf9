package main

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func quotaCommand(a *app) *cobra.Command {
	cmd := group("quota", "Bound the bytes and keys of prefixes", "")
	c := &quotas{env: a.newEnv(cmd)}
	set := &cobra.Command{
		Use:   "set PREFIX",
		Short: "Set or change the quota of a prefix",
		Long: `Bound the live keys that start with PREFIX, and the size of those keys and their current values.
Old versions do not count. A bound that is not given keeps its value. Quotas cannot overlap.`,
		Example: "  hawser quota set /tenant-a/ --bytes 1GiB --keys 100000",
		Args:    cobra.ExactArgs(1),
		RunE:    c.set,
	}
	addBoundFlag(set, &c.maxBytes, "bytes", sizeBound, "most bytes of keys and values, such as 1GiB")
	addBoundFlag(set, &c.maxKeys, "keys", countBound, "most keys")
	a.addWithOutput(cmd, set,
		&cobra.Command{Use: "list [PREFIX]", Short: "List the quotas that overlap PREFIX, with their use", Args: cobra.MaximumNArgs(1), RunE: c.list},
		&cobra.Command{Use: "remove PREFIX", Short: "Remove the quota of a prefix", Args: cobra.ExactArgs(1), RunE: c.remove})
	for _, sub := range cmd.Commands() {
		c.keys.addFlag(sub)
	}
	return cmd
}

// quotas is `quota`, of which one sub-command runs.
type quotas struct {
	env
	keys keyFormat
	// A nil bound keeps its value.
	maxBytes, maxKeys *int64
}

// list prints the quotas that overlap a prefix, or all.
func (c *quotas) list(cmd *cobra.Command, args []string) error {
	prefix, err := c.keys.argument(strings.Join(args, ""), c.stderr)
	if err != nil {
		return err
	}
	return show(cmd.Context(), c.env, (*admin).ListQuotas, &adminpb.ListQuotasRequest{Prefix: prefix}, c.print)
}

func (c *quotas) print(resp *adminpb.ListQuotasResponse) {
	c.out.json(object{{"quotas", each(resp.Quotas, quotaJSON)}})
	printQuotas(&c.out, resp.Quotas)
}

// remove is set with bounds of 0.
func (c *quotas) remove(cmd *cobra.Command, args []string) error {
	c.maxBytes, c.maxKeys = new(int64), new(int64)
	return c.set(cmd, args)
}

// set changes the quota of a prefix, and prints what it is then.
func (c *quotas) set(cmd *cobra.Command, args []string) error {
	if c.maxBytes == nil && c.maxKeys == nil {
		return failf(exitUsage, "give --bytes, --keys or both")
	}
	prefix, err := c.keys.argument(args[0], c.stderr)
	if err == nil {
		_, err = ask(cmd.Context(), c.env, (*admin).SetQuota, &adminpb.SetQuotaRequest{Prefix: prefix, Bytes: c.maxBytes, Keys: c.maxKeys})
	}
	if err != nil {
		return err
	}
	return show(cmd.Context(), c.env, (*admin).ListQuotas, &adminpb.ListQuotasRequest{Prefix: prefix}, func(resp *adminpb.ListQuotasResponse) {
		if c.out.isJSON() || slices.ContainsFunc(resp.Quotas, func(q *adminpb.Quota) bool { return bytes.Equal(q.Prefix, prefix) }) {
			c.print(resp)
		} else {
			c.out.line("Removed the quota of %s.", adminpb.KeyText(prefix))
		}
	})
}

// quotaJSON has 0 for no bound.
func quotaJSON(q *adminpb.Quota) object {
	return fields(q, "prefix", "bytes", "keys", "used_bytes", "used_keys", "measured")
}

func printQuotas(out *output, quotas []*adminpb.Quota) {
	var rows [][]string
	for _, q := range quotas {
		size, keys, used := "?", "?", "?"
		if q.Measured {
			size, keys = sizeText(uint64(q.UsedBytes)), strconv.FormatInt(q.UsedKeys, 10)
			used = fmt.Sprintf("%d%%", max(percentOf(q.UsedBytes, q.Bytes), percentOf(q.UsedKeys, q.Keys)))
		}
		rows = append(rows, []string{used, size, sizeBound.text(q.Bytes), keys, countBound.text(q.Keys), adminpb.KeyText(q.Prefix)})
	}
	out.table([]string{"USED", "LIVE-SIZE", "MAX-SIZE", "KEYS", "MAX-KEYS", "QUOTA"}, rows)
}

func percentOf(used, bound int64) int64 {
	if bound == 0 {
		return 0
	}
	return int64(100 * float64(used) / float64(bound))
}
