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
	e, none := a.newEnv(cmd), new(int64)
	var quota adminpb.SetQuotaRequest
	set := &cobra.Command{
		Use:   "set PREFIX",
		Short: "Set or change the quota of a prefix",
		Long: `Bound the live keys that start with PREFIX, and the size of those keys and their current values.
Old versions do not count. A bound that is not given keeps its value. Quotas cannot overlap.`,
		Example: "  hawser quota set /tenant-a/ --bytes 1GiB --keys 100000",
		Args:    cobra.ExactArgs(1),
		RunE:    e.settingQuota(&quota),
	}
	addBoundFlag(set, &quota.Bytes, "bytes", sizeBound, "most bytes of keys and values, such as 1GiB")
	addBoundFlag(set, &quota.Keys, "keys", countBound, "most keys")
	a.addWithOutput(cmd, set,
		&cobra.Command{Use: "list [PREFIX]", Short: "List the quotas that overlap PREFIX, with their use", Args: cobra.MaximumNArgs(1), RunE: e.listQuotas},
		&cobra.Command{Use: "remove PREFIX", Short: "Remove the quota of a prefix", Args: cobra.ExactArgs(1), RunE: e.settingQuota(&adminpb.SetQuotaRequest{Bytes: none, Keys: none})})
	for _, sub := range cmd.Commands() {
		a.keyFormat.addFlag(sub)
	}
	return cmd
}

// listQuotas prints the quotas that overlap a prefix, or all.
func (e env) listQuotas(cmd *cobra.Command, args []string) error {
	prefix, err := e.decodeKey(strings.Join(args, ""))
	if err != nil {
		return err
	}
	return show(cmd.Context(), e, (*admin).ListQuotas, &adminpb.ListQuotasRequest{Prefix: prefix}, e.printQuotaList)
}

func (e env) printQuotaList(resp *adminpb.ListQuotasResponse) {
	e.out.json(object{{"quotas", each(resp.Quotas, quotaJSON)}})
	printQuotas(&e.out, resp.Quotas)
}

// settingQuota returns `quota set` and, for bounds of 0, `quota remove`. It prints the quota that the prefix then has.
func (e env) settingQuota(r *adminpb.SetQuotaRequest) runFunc {
	return func(cmd *cobra.Command, args []string) (err error) {
		if r.Bytes == nil && r.Keys == nil {
			return failf(exitUsage, "give --bytes, --keys or both")
		}
		if r.Prefix, err = e.decodeKey(args[0]); err == nil {
			_, err = ask(cmd.Context(), e, (*admin).SetQuota, r)
		}
		if err != nil {
			return err
		}
		return show(cmd.Context(), e, (*admin).ListQuotas, &adminpb.ListQuotasRequest{Prefix: r.Prefix}, func(resp *adminpb.ListQuotasResponse) {
			if e.out.isJSON() || slices.ContainsFunc(resp.Quotas, func(q *adminpb.Quota) bool { return bytes.Equal(q.Prefix, r.Prefix) }) {
				e.printQuotaList(resp)
			} else {
				e.out.line("Removed the quota of %s.", adminpb.KeyText(r.Prefix))
			}
		})
	}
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
