package main

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func quotaCommand(a *app) *cobra.Command {
	cmd := group("quota", "Bound the bytes and keys of prefixes", "")
	q := &quotaList{env: a.newEnv(cmd)}
	c := &quotaSet{quotaList: q}
	set := &cobra.Command{
		Use:   "set PREFIX",
		Short: "Set or change the quota of a prefix",
		Long: `Bound the live keys that start with PREFIX, and the size of those keys and their current values.
Old versions do not count. A bound that is not given keeps its value. Quotas cannot overlap.`,
		Example: "  hawser quota set /tenant-a/ --bytes 1GiB --keys 100000",
		Args:    cobra.ExactArgs(1),
		RunE:    fetchAndPrint(c),
	}
	addBoundFlag(set, &c.maxBytes, "bytes", true, "most bytes of keys and values, such as 1GiB")
	addBoundFlag(set, &c.maxKeys, "keys", false, "most keys")
	a.addWithOutput(cmd, set,
		&cobra.Command{Use: "list [PREFIX]", Short: "List the quotas that overlap PREFIX, with their use", Args: cobra.MaximumNArgs(1), RunE: fetchAndPrint(q)},
		&cobra.Command{Use: "remove PREFIX", Short: "Remove the quota of a prefix", Args: cobra.ExactArgs(1), RunE: fetchAndPrint(&quotaSet{q, new(int64), new(int64)})})
	for _, sub := range cmd.Commands() {
		q.keys.addFlag(sub)
	}
	return cmd
}

// quotaJSON has 0 for no bound.
type quotaJSON struct {
	Prefix    []byte `json:"prefix"`
	Bytes     int64  `json:"bytes"`
	Keys      int64  `json:"keys"`
	UsedBytes int64  `json:"used_bytes"`
	UsedKeys  int64  `json:"used_keys"`
	Measured  bool   `json:"measured"`
}

// quotaList is `quota list`.
type quotaList struct {
	env
	keys   keyFormat
	prefix []byte
}

func (c *quotaList) parse(_ *pflag.FlagSet, args []string) (err error) {
	c.prefix, err = c.keys.argument(strings.Join(args, ""), c.stderr)
	return err
}

func (c *quotaList) fetch(ctx context.Context, srv *admin) ([]quotaJSON, error) {
	resp, err := call(ctx, srv, srv.quotas().ListQuotas, &adminpb.ListQuotasRequest{Prefix: c.prefix})
	return quotasJSON(resp.GetQuotas()), err
}

func (c *quotaList) print(quotas []quotaJSON) {
	c.out.json(map[string]any{"quotas": quotas})
	printQuotas(&c.out, quotas)
}

// quotaSet is `quota set` and, with bounds of 0, `quota remove`. A nil bound keeps its value.
type quotaSet struct {
	*quotaList
	maxBytes, maxKeys *int64
}

func (c *quotaSet) parse(flags *pflag.FlagSet, args []string) error {
	if c.maxBytes == nil && c.maxKeys == nil {
		return failf(exitUsage, "give --bytes, --keys or both")
	}
	return c.quotaList.parse(flags, args)
}

func (c *quotaSet) fetch(ctx context.Context, srv *admin) ([]quotaJSON, error) {
	if _, err := call(ctx, srv, srv.quotas().SetQuota, &adminpb.SetQuotaRequest{Prefix: c.prefix, Bytes: c.maxBytes, Keys: c.maxKeys}); err != nil {
		return nil, err
	}
	return c.quotaList.fetch(ctx, srv)
}

func (c *quotaSet) print(quotas []quotaJSON) {
	if c.out.isJSON() || slices.ContainsFunc(quotas, func(q quotaJSON) bool { return bytes.Equal(q.Prefix, c.prefix) }) {
		c.quotaList.print(quotas)
	} else {
		c.out.line("Removed the quota of %s.", adminpb.KeyText(c.prefix))
	}
}

func quotasJSON(quotas []*adminpb.Quota) []quotaJSON {
	all := []quotaJSON{}
	for _, q := range quotas {
		all = append(all, quotaJSON{notNil(q.Prefix), q.Bytes, q.Keys, q.UsedBytes, q.UsedKeys, q.Measured})
	}
	return all
}

func printQuotas(out *output, quotas []quotaJSON) {
	var rows [][]string
	for _, q := range quotas {
		size, keys, used := "?", "?", "?"
		if q.Measured {
			size, keys = sizeText(uint64(q.UsedBytes)), strconv.FormatInt(q.UsedKeys, 10)
			used = fmt.Sprintf("%d%%", max(percentOf(q.UsedBytes, q.Bytes), percentOf(q.UsedKeys, q.Keys)))
		}
		rows = append(rows, []string{used, size, sizeBoundText(q.Bytes), keys, countBoundText(q.Keys), adminpb.KeyText(q.Prefix)})
	}
	out.table([]string{"USED", "LIVE-SIZE", "MAX-SIZE", "KEYS", "MAX-KEYS", "QUOTA"}, rows)
}

func percentOf(used, bound int64) int64 {
	if bound == 0 {
		return 0
	}
	return int64(100 * float64(used) / float64(bound))
}
