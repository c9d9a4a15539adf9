package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) quotaCommand() *cobra.Command {
	q := &quotaCommands{stdout: a.stdout, stderr: a.stderr, conn: &connection{environ: a.environ}}
	cmd := &cobra.Command{Use: "quota", Short: "Bound the bytes and keys of prefixes", RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() }}
	q.conn.addFlags(cmd)
	var r adminpb.SetQuotaRequest
	set := &cobra.Command{
		Use:   "set PREFIX",
		Short: "Set or change the quota of a prefix",
		Long: `Bound the live keys that start with PREFIX, and the size of those keys and their current values.
Old versions do not count. A bound that is not given keeps its value. Quotas cannot overlap.`,
		Example: "  hawser quota set /tenant-a/ --bytes 1GiB --keys 100000",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if r.Bytes == nil && r.Keys == nil {
				return failf(exitUsage, "give --bytes, --keys or both")
			}
			return q.run(cmd.Context(), &r, args[0])
		},
	}
	addBoundFlag(set, &r.Bytes, "bytes", true, "most bytes of keys and values, such as 1GiB")
	addBoundFlag(set, &r.Keys, "keys", false, "most keys")
	list := &cobra.Command{
		Use: "list [PREFIX]", Short: "List the quotas that overlap PREFIX, with their use", Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.run(cmd.Context(), nil, strings.Join(args, ""))
		},
	}
	remove := &cobra.Command{
		Use: "remove PREFIX", Short: "Remove the quota of a prefix", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.run(cmd.Context(), &adminpb.SetQuotaRequest{Bytes: new(int64), Keys: new(int64)}, args[0])
		},
	}
	for _, sub := range []*cobra.Command{set, list, remove} {
		q.format.addFlag(sub)
		q.keys.addFlag(sub)
		cmd.AddCommand(sub)
	}
	return cmd
}

// quotaCommands is what the subcommands of `quota` share.
type quotaCommands struct {
	stdout io.Writer
	stderr io.Writer
	conn   *connection
	format outputFormat
	keys   keyFormat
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

// run makes a change to the quota of a prefix, unless it is nil, and shows the quotas of that prefix.
func (q *quotaCommands) run(ctx context.Context, change *adminpb.SetQuotaRequest, prefixText string) error {
	prefix, err := q.keys.argument(prefixText, q.stderr)
	if err != nil {
		return err
	}
	srv, err := q.conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	if change != nil {
		change.Prefix = prefix
		if _, err := call(ctx, srv, srv.SetQuota, change); err != nil {
			return err
		}
	}
	resp, err := call(ctx, srv, srv.ListQuotas, &adminpb.ListQuotasRequest{Prefix: prefix})
	switch {
	case err != nil:
		return err
	case q.format == outputJSON:
		return writeJSON(q.stdout, map[string][]quotaJSON{"quotas": quotasJSON(resp.Quotas)})
	case change != nil && !slices.ContainsFunc(resp.Quotas, func(o *adminpb.Quota) bool { return bytes.Equal(o.Prefix, prefix) }):
		_, err = fmt.Fprintf(q.stdout, "Removed the quota of %s.\n", adminpb.KeyText(prefix))
		return err
	}
	return writeQuotas(q.stdout, resp.Quotas)
}

func quotasJSON(quotas []*adminpb.Quota) []quotaJSON {
	all := []quotaJSON{}
	for _, q := range quotas {
		all = append(all, quotaJSON{notNil(q.Prefix), q.Bytes, q.Keys, q.UsedBytes, q.UsedKeys, q.Measured})
	}
	return all
}

func writeQuotas(w io.Writer, quotas []*adminpb.Quota) error {
	var rows [][]string
	for _, q := range quotas {
		size, keys, used := "?", "?", "?"
		if q.Measured {
			size, keys = sizeText(uint64(q.UsedBytes)), strconv.FormatInt(q.UsedKeys, 10)
			used = fmt.Sprintf("%d%%", max(percentOf(q.UsedBytes, q.Bytes), percentOf(q.UsedKeys, q.Keys)))
		}
		rows = append(rows, []string{used, size, sizeBoundText(q.Bytes), keys, countBoundText(q.Keys), adminpb.KeyText(q.Prefix)})
	}
	return writeTable(w, []string{"USED", "LIVE-SIZE", "MAX-SIZE", "KEYS", "MAX-KEYS", "QUOTA"}, rows)
}

func percentOf(used, bound int64) int64 {
	if bound == 0 {
		return 0
	}
	return int64(100 * float64(used) / float64(bound))
}
