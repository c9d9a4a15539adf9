package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) usageCommand() *cobra.Command {
	conn := &connection{environ: a.environ}
	var format outputFormat
	var keys keyFormat
	var r adminpb.UsageRequest
	cmd := &cobra.Command{
		Use:   "usage [PREFIX]",
		Short: "Show keys and bytes by prefix",
		Long: `Show the number of live keys and the approximate size of each prefix below PREFIX. Levels are
separated by "/". Sizes are uncompressed, and include old versions until they are compacted.
The quotas and tenants that overlap PREFIX follow, the latter with their live data and history.
Quotas count only live keys and their current values.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if r.Limit == 0 {
				return failf(exitUsage, "--limit must be at least 1")
			}
			if r.Prefix, err = keys.argument(strings.Join(args, ""), a.stderr); err != nil {
				return err
			}
			return a.usage(cmd.Context(), conn, &r, format)
		},
	}
	cmd.Flags().Uint32Var(&r.Depth, "depth", 1, "levels to list below PREFIX")
	cmd.Flags().Uint32Var(&r.Limit, "limit", 100, "children to list of each prefix, besides its largest")
	conn.addFlags(cmd)
	format.addFlag(cmd)
	keys.addFlag(cmd)
	return cmd
}

// The JSON of `usage`.
type (
	usageJSON struct {
		// Revision is 0 if there was no quorum.
		Revision      int64            `json:"revision"`
		Entries       []usageEntryJSON `json:"entries"`
		MissingRanges []uint64         `json:"missing_ranges"`
		Servers       []serverJSON     `json:"servers"`
		Quotas        []quotaJSON      `json:"quotas"`
		Tenants       []tenantJSON     `json:"tenants,omitempty"`
	}
	usageEntryJSON struct {
		Prefix       []byte `json:"prefix"`
		Depth        int    `json:"depth"`
		IsKey        bool   `json:"is_key"`
		Keys         int64  `json:"keys"`
		Bytes        int64  `json:"bytes"`
		OmittedKeys  int64  `json:"omitted_keys"`
		OmittedBytes int64  `json:"omitted_bytes"`
	}
	serverJSON struct {
		ID    uint64 `json:"id"`
		Name  string `json:"name"`
		Proxy bool   `json:"proxy"`
		Error string `json:"error,omitempty"`
	}
)

func (a *app) usage(ctx context.Context, conn *connection, r *adminpb.UsageRequest, format outputFormat) error {
	srv, err := conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	resp, err := call(ctx, srv, srv.Usage, r)
	if err != nil {
		return err
	}
	out := usageJSON{Revision: resp.Revision, MissingRanges: append([]uint64{}, resp.MissingRanges...), Servers: a.warnOfServers(resp.Servers)}
	out.Quotas, out.Tenants = quotasJSON(resp.Quotas), tenantsJSON(resp.Tenants)
	var rows [][]string
	cutOff := false
	var add func(e *adminpb.UsageEntry, depth int)
	add = func(e *adminpb.UsageEntry, depth int) {
		out.Entries = append(out.Entries, usageEntryJSON{notNil(e.GetPrefix()), depth, e.GetIsKey(), e.GetKeys(), e.GetBytes(), e.GetOmittedKeys(), e.GetOmittedBytes()})
		indent, name := strings.Repeat("  ", depth), adminpb.KeyText(e.GetPrefix())
		if e.GetIsKey() {
			name += " (key)"
		}
		rows = append(rows, []string{strconv.FormatInt(e.GetKeys(), 10), sizeText(uint64(e.GetBytes())), indent + name})
		for _, child := range e.GetChildren() {
			add(child, depth+1)
		}
		if e.GetOmittedKeys() > 0 {
			cutOff = true
			rows = append(rows, []string{strconv.FormatInt(e.OmittedKeys, 10), sizeText(uint64(e.OmittedBytes)), indent + "  (not listed)"})
		}
	}
	add(resp.Root, 0)
	if format == outputJSON {
		err = writeJSON(a.stdout, out)
	} else if err = writeTable(a.stdout, []string{"KEYS", "SIZE", "PREFIX"}, rows); err == nil && cutOff {
		_, err = fmt.Fprintln(a.stdout, "The list is cut off. Name a longer prefix, or raise --limit.")
	}
	if format != outputJSON && err == nil && len(resp.Quotas) > 0 {
		fmt.Fprintln(a.stdout)
		err = writeQuotas(a.stdout, resp.Quotas)
	}
	if format != outputJSON && err == nil && len(resp.Tenants) > 0 {
		fmt.Fprintln(a.stdout)
		err = writeTenants(a.stdout, resp.Tenants)
	}
	if resp.Revision == 0 {
		fmt.Fprintln(a.stderr, "Warning: the sequencer does not answer, so the counts may lack recent writes.")
	}
	if n := len(resp.MissingRanges); n > 0 && err == nil {
		return failf(exitNoAnswer, "the figures exclude %d unavailable ranges, the first being %d; see `hawser cluster status`", n, resp.MissingRanges[0])
	}
	return err
}

// warnOfServers names the servers that did not answer, and returns all of them for the JSON.
func (a *app) warnOfServers(servers []*adminpb.ServerAnswer) []serverJSON {
	all := []serverJSON{}
	for _, s := range servers {
		all = append(all, serverJSON{s.GetId(), s.GetName(), s.GetProxy(), s.GetError()})
		if s.GetError() == "" {
			continue
		}
		kind, quoted := "node", strconv.Quote(s.Error)
		if s.Proxy {
			kind = "proxy"
		}
		fmt.Fprintf(a.stderr, "Warning: %s %q (%x) %s.\n", kind, s.Name, s.Id, quoted[1:len(quoted)-1])
	}
	return all
}
