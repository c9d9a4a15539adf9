package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func usageCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "usage [PREFIX]",
		Short: "Show keys and bytes by prefix",
		Long: `Show the number of live keys and the approximate size of each prefix below PREFIX. Levels are
separated by "/". Sizes are uncompressed, and include old versions until they are compacted.
The quotas and tenants that overlap PREFIX follow, the latter with their live data and history.
Quotas count only live keys and their current values.`,
		Args: cobra.MaximumNArgs(1),
	}
	var r adminpb.UsageRequest
	cmd.Flags().Uint32Var(&r.Depth, "depth", 1, "levels to list below PREFIX")
	cmd.Flags().Uint32Var(&r.Limit, "limit", 100, "children to list of each prefix, besides its largest")
	from := cmd.Flags().String("from", "", "leave out the keys below this one, to continue a list that is cut off")
	e := a.newEnv(cmd)
	a.out.addFlag(cmd)
	a.keyFormat.addFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if r.Limit == 0 {
			return failf(exitUsage, "--limit must be at least 1")
		}
		if r.From, err = a.decodeKey(*from); err != nil {
			return err
		}
		if r.Prefix, err = a.decodeKey(strings.Join(args, "")); err != nil {
			return err
		}
		resp, err := ask(cmd.Context(), e, (*admin).Usage, &r)
		if err != nil {
			return err
		} else if len(resp.From) != len(r.From) {
			return failf(exitUsage, "this server's release ignores --from; ask one that has been upgraded")
		}
		return a.printUsage(resp)
	}
	return cmd
}

// printUsage prints the answer of `usage`, and fails if that lacks some ranges.
func (a *app) printUsage(resp *adminpb.UsageResponse) error {
	servers := warnOfServers(a.stderr, resp.Servers)
	var entries []object
	var rows [][]string
	cutOff := false
	var add func(e *adminpb.UsageEntry, depth int)
	add = func(e *adminpb.UsageEntry, depth int) {
		entries = append(entries, fields(e, "prefix").with("depth", depth).and(e, "is_key", "keys", "bytes", "omitted_keys", "omitted_bytes", "next,omitempty", "truncated,omitempty"))
		// A name is printed whole, because siblings may differ anywhere. The server bounds its length.
		indent, name := strings.Repeat("  ", depth), strconv.Quote(string(e.GetPrefix()))
		switch {
		case e.GetIsKey():
			name += " (key)"
		case e.GetTruncated():
			name += " (truncated)"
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
	out := fields(resp, "revision").with("entries", entries).and(resp, "missing_ranges").with("servers", servers).with("quotas", each(resp.Quotas, quotaJSON))
	if len(resp.Tenants) > 0 {
		out = out.with("tenants", each(resp.Tenants, tenantJSON))
	}
	a.out.json(out)
	a.out.table([]string{"KEYS", "SIZE", "PREFIX"}, rows)
	if next := resp.Root.GetNext(); len(next) > 0 {
		a.out.line("The list is cut off. Name a longer prefix, raise --limit, or continue with --from %q.", next)
	} else if cutOff {
		a.out.line("The list is cut off. Name a longer prefix, or raise --limit.")
	}
	if len(resp.Quotas) > 0 {
		a.out.line("")
		printQuotas(&a.out, resp.Quotas)
	}
	if len(resp.Tenants) > 0 {
		a.out.line("")
		printTenants(&a.out, resp.Tenants)
	}
	if resp.Revision == 0 {
		warn(a.stderr, "the sequencer does not answer, so the counts may lack recent writes.")
	}
	if n := len(resp.MissingRanges); n > 0 {
		return failf(exitNoAnswer, "the figures exclude %d unavailable ranges, the first being %d; see `hawser cluster status`", n, resp.MissingRanges[0])
	}
	return nil
}

// warnOfServers names the servers that did not answer, and returns all of them for the JSON.
func warnOfServers(stderr io.Writer, servers []*adminpb.ServerAnswer) []object {
	all := []object{}
	for _, s := range servers {
		all = append(all, fields(s, "id", "name", "proxy", "error,omitempty"))
		if s.GetError() == "" {
			continue
		}
		kind, quoted := "node", strconv.Quote(s.Error)
		if s.Proxy {
			kind = "proxy"
		}
		why := quoted[1 : len(quoted)-1]
		if s.Lapsed {
			why += ", and serves nobody until it has reached a member"
		}
		fmt.Fprintf(stderr, "Warning: %s %q (%x) %s.\n", kind, s.Name, s.Id, why)
	}
	return all
}
