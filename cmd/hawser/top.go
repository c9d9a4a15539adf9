package main

import (
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// top is `top`.
type top struct {
	env
	request adminpb.TopRequest
	keys    keyFormat
	window  time.Duration
	order   string
}

func topCommand(a *app) *cobra.Command {
	c := &top{}
	cmd := &cobra.Command{
		Use:   "top [PREFIX]",
		Short: "Show the busiest prefixes, keys and clients",
		Long: `Show the prefixes, keys and clients that cause the most work, over all nodes and proxies. WORK
is the share of an estimate of the CPU time, which counts scanned keys even if they are not returned.
The other figures are per second. A last list says whose calls fail, and why. All are estimated
from samples.`,
		Args: cobra.MaximumNArgs(1),
		RunE: c.run,
	}
	f := cmd.Flags()
	f.Uint32Var(&c.request.Depth, "depth", 2, "levels below PREFIX by which keys are grouped")
	f.Uint32Var(&c.request.Limit, "limit", 10, "length of each list")
	durationVar(f, &c.window, "window", 10*time.Second, "how far to look back, at most 1m")
	f.StringVar(&c.order, "sort", "work", "work, total, reads, writes, watch or bytes; with -o json the default is total")
	f.BoolVar(&c.request.ByConnection, "connections", false, "list each connection of a client by itself")
	c.env = a.newEnv(cmd)
	a.out.addFlag(cmd)
	c.keys.addFlag(cmd)
	return cmd
}

// run shows the traffic under a prefix, or all traffic.
func (c *top) run(cmd *cobra.Command, args []string) (err error) {
	if !cmd.Flags().Changed("sort") && c.out.isJSON() {
		c.order = "total" // as scripts have always had it
	}
	r := &c.request
	value, known := adminpb.TopRequest_Order_value["ORDER_"+strings.ToUpper(c.order)]
	switch {
	case !known:
		return failf(exitUsage, "--sort must be work, total, reads, writes, watch or bytes")
	case c.window < time.Second || c.window > time.Minute:
		return failf(exitUsage, "--window must be between 1s and 1m")
	case r.Limit == 0 || r.Depth == 0:
		return failf(exitUsage, "--limit and --depth must be at least 1")
	}
	r.Order, r.WindowSeconds = adminpb.TopRequest_Order(value), uint32(c.window/time.Second)
	if r.Prefix, err = c.keys.argument(strings.Join(args, ""), c.stderr); err != nil {
		return err
	}
	return show(cmd.Context(), c.env, (*admin).Top, r, c.print)
}

// The JSON of `top`.
type (
	topJSON struct {
		WindowSeconds uint32          `json:"window_seconds"`
		Total         trafficJSON     `json:"total"`
		Prefixes      []topPrefixJSON `json:"prefixes"`
		Keys          []topKeyJSON    `json:"keys"`
		Clients       []topClientJSON `json:"clients"`
		Failures      []failureJSON   `json:"failures"`
		Servers       []serverJSON    `json:"servers"`
	}
	failureJSON struct {
		Address   string  `json:"address"`
		User      string  `json:"user"`
		Method    string  `json:"method"`
		Reason    string  `json:"reason"`
		PerSecond float32 `json:"per_second"`
	}
	trafficJSON struct {
		Reads       float32 `json:"reads_per_second"`
		ReadBytes   float32 `json:"read_bytes_per_second"`
		Writes      float32 `json:"writes_per_second"`
		WriteBytes  float32 `json:"write_bytes_per_second"`
		WatchEvents float32 `json:"watch_events_per_second"`
		WatchBytes  float32 `json:"watch_bytes_per_second"`
		Work        float32 `json:"work_per_second"`
		ScannedKeys float32 `json:"scanned_keys_per_second"`
		LeaseCalls  float32 `json:"lease_calls_per_second"`
	}
	topPrefixJSON struct {
		Prefix []byte `json:"prefix"`
		trafficJSON
	}
	topKeyJSON struct {
		Key       []byte `json:"key"`
		Truncated bool   `json:"truncated"`
		IsRange   bool   `json:"is_range"`
		trafficJSON
	}
	topClientJSON struct {
		Address string `json:"address"`
		User    string `json:"user"`
		trafficJSON
	}
)

func trafficOf(t *adminpb.Traffic) trafficJSON {
	return trafficJSON{
		t.GetReads(), t.GetReadBytes(), t.GetWrites(), t.GetWriteBytes(), t.GetWatchEvents(), t.GetWatchBytes(),
		t.GetWork(), t.GetScannedKeys(), t.GetLeaseCalls(),
	}
}

func rateText(r float32) string {
	if r == 0 || r >= 100 {
		return strconv.FormatFloat(float64(r), 'f', 0, 32)
	}
	return strconv.FormatFloat(float64(max(r, 0.1)), 'f', 1, 32)
}

func clientText(address, user string) string {
	if user == "" {
		return address
	}
	return address + " user " + strconv.Quote(user)
}

// row returns the columns of an entry. Its work is a share of total's.
func (t trafficJSON) row(total trafficJSON, name string) []string {
	size := func(r float32) string { return sizeText(uint64(r + 0.5)) }
	work := "-"
	if total.Work > 0 {
		work = strconv.FormatFloat(float64(100*t.Work/total.Work), 'f', 0, 32) + "%"
	}
	return []string{
		work, rateText(t.ScannedKeys), rateText(t.LeaseCalls), rateText(t.Reads), rateText(t.Writes), rateText(t.WatchEvents),
		size(t.ReadBytes), size(t.WriteBytes), size(t.WatchBytes), name,
	}
}

func (c *top) print(resp *adminpb.TopResponse) {
	out := topJSON{
		WindowSeconds: c.request.WindowSeconds, Total: trafficOf(resp.Total), Servers: warnOfServers(c.stderr, resp.Servers),
		Prefixes: []topPrefixJSON{}, Keys: []topKeyJSON{}, Clients: []topClientJSON{}, Failures: []failureJSON{},
	}
	prefixes := [][]string{out.Total.row(out.Total, "(total)")}
	var keys, clients, failures [][]string
	for _, e := range resp.Prefixes {
		t := trafficOf(e.Traffic)
		out.Prefixes, prefixes = append(out.Prefixes, topPrefixJSON{notNil(e.Key), t}), append(prefixes, t.row(out.Total, adminpb.KeyText(e.Key)))
	}
	for _, e := range resp.Keys {
		t, name := trafficOf(e.Traffic), adminpb.KeyText(e.Key)
		if e.Truncated {
			name += " (truncated)"
		}
		if e.IsRange {
			name += " (range)"
		}
		out.Keys, keys = append(out.Keys, topKeyJSON{notNil(e.Key), e.Truncated, e.IsRange, t}), append(keys, t.row(out.Total, name))
	}
	for _, e := range resp.Clients {
		t := trafficOf(e.Traffic)
		out.Clients, clients = append(out.Clients, topClientJSON{e.Address, e.User, t}), append(clients, t.row(out.Total, clientText(e.Address, e.User)))
	}
	for _, f := range resp.Failures {
		out.Failures = append(out.Failures, failureJSON{f.Address, f.User, f.Method, f.Reason, f.PerSecond})
		failures = append(failures, []string{rateText(f.PerSecond), clientText(f.Address, f.User), f.Method, f.Reason})
	}
	c.out.json(out)
	if len(prefixes) > 1 || len(clients) > 0 {
		for i, rows := range [][][]string{prefixes, keys, clients} {
			if i > 0 {
				c.out.line("")
			}
			c.out.table([]string{"WORK", "SCANNED/S", "LEASE/S", "READS/S", "WRITES/S", "EVENTS/S", "READ/S", "WRITTEN/S", "WATCHED/S", []string{"PREFIX", "KEY", "CLIENT"}[i]}, rows)
		}
	} else {
		c.out.line("No such traffic in the last %d s.", out.WindowSeconds)
	}
	if len(failures) > 0 {
		c.out.line("")
		c.out.table([]string{"FAILED/S", "CLIENT", "METHOD", "REASON"}, failures)
	}
}
