package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// prefixUsage is `usage`.
type prefixUsage struct {
	env
	request adminpb.UsageRequest
	keys    keyFormat
	from    string
}

func usageCommand(a *app) *cobra.Command {
	c := &prefixUsage{}
	cmd := &cobra.Command{
		Use:   "usage [PREFIX]",
		Short: "Show keys and bytes by prefix",
		Long: `Show the number of live keys and the approximate size of each prefix below PREFIX. Levels are
separated by "/". Sizes are uncompressed, and include old versions until they are compacted.
The quotas and tenants that overlap PREFIX follow, the latter with their live data and history.
Quotas count only live keys and their current values.`,
		Args: cobra.MaximumNArgs(1),
		RunE: c.run,
	}
	cmd.Flags().Uint32Var(&c.request.Depth, "depth", 1, "levels to list below PREFIX")
	cmd.Flags().Uint32Var(&c.request.Limit, "limit", 100, "children to list of each prefix, besides its largest")
	cmd.Flags().StringVar(&c.from, "from", "", "leave out the keys below this one, to continue a list that is cut off")
	c.env = a.newEnv(cmd)
	a.out.addFlag(cmd)
	c.keys.addFlag(cmd)
	return cmd
}

// run shows the usage under a prefix. It refuses an answer that ignores --from.
func (c *prefixUsage) run(cmd *cobra.Command, args []string) (err error) {
	if c.request.Limit == 0 {
		return failf(exitUsage, "--limit must be at least 1")
	}
	if c.request.From, err = c.keys.argument(c.from, c.stderr); err != nil {
		return err
	}
	if c.request.Prefix, err = c.keys.argument(strings.Join(args, ""), c.stderr); err != nil {
		return err
	}
	resp, err := ask(cmd.Context(), c.env, (*admin).Usage, &c.request)
	if err != nil {
		return err
	}
	if len(resp.From) != len(c.request.From) {
		return failf(exitUsage, "this server's release ignores --from; ask one that has been upgraded")
	}
	c.print(resp)
	return nil
}

func (c *prefixUsage) print(resp *adminpb.UsageResponse) {
	servers := warnOfServers(c.stderr, resp.Servers)
	var entries []object
	var rows [][]string
	cutOff := false
	var add func(e *adminpb.UsageEntry, depth int)
	add = func(e *adminpb.UsageEntry, depth int) {
		entries = append(entries, fields(e, "prefix").with("depth", depth).and(e, "is_key", "keys", "bytes", "omitted_keys", "omitted_bytes", "next,omitempty"))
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
	out := fields(resp, "revision").with("entries", entries).and(resp, "missing_ranges").with("servers", servers).with("quotas", each(resp.Quotas, quotaJSON))
	if len(resp.Tenants) > 0 {
		out = out.with("tenants", each(resp.Tenants, tenantJSON))
	}
	c.out.json(out)
	c.out.table([]string{"KEYS", "SIZE", "PREFIX"}, rows)
	if next := resp.Root.GetNext(); len(next) > 0 {
		c.out.line("The list is cut off. Name a longer prefix, raise --limit, or continue with --from %q.", next)
	} else if cutOff {
		c.out.line("The list is cut off. Name a longer prefix, or raise --limit.")
	}
	if len(resp.Quotas) > 0 {
		c.out.line("")
		printQuotas(&c.out, resp.Quotas)
	}
	if len(resp.Tenants) > 0 {
		c.out.line("")
		printTenants(&c.out, resp.Tenants)
	}
	if resp.Revision == 0 {
		warn(c.stderr, "the sequencer does not answer, so the counts may lack recent writes.")
	}
	if n := len(resp.MissingRanges); n > 0 {
		c.out.fail(failf(exitNoAnswer, "the figures exclude %d unavailable ranges, the first being %d; see `hawser cluster status`", n, resp.MissingRanges[0]))
	}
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
		fmt.Fprintf(stderr, "Warning: %s %q (%x) %s.\n", kind, s.Name, s.Id, quoted[1:len(quoted)-1])
	}
	return all
}
