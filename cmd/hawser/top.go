package main

import (
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func topCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "top [PREFIX]",
		Short: "Show the busiest prefixes, keys and clients",
		Long: `Show the prefixes, keys and clients that cause the most work, over all nodes and proxies. WORK
is the share of an estimate of the CPU time, which counts scanned keys even if they are not returned.
The other figures are per second. A last list says whose calls fail, and why. All are estimated
from samples. RANGE is the first range of a prefix or key, with the number of further ones.`,
		Args: cobra.MaximumNArgs(1),
	}
	r, f := new(adminpb.TopRequest), cmd.Flags()
	var window time.Duration
	f.Uint32Var(&r.Depth, "depth", 2, "levels below PREFIX by which keys are grouped")
	f.Uint32Var(&r.Limit, "limit", 10, "length of each list")
	durationVar(f, &window, "window", 10*time.Second, "how far to look back, at most 1m")
	order := f.String("sort", "work", "work, total, reads, writes, watch or bytes; with -o json the default is total")
	f.BoolVar(&r.ByConnection, "connections", false, "list each connection of a client by itself")
	e := a.newEnv(cmd)
	a.out.addFlag(cmd)
	a.keyFormat.addFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if !f.Changed("sort") && a.out.isJSON() {
			*order = "total" // as scripts have always had it
		}
		value, known := adminpb.TopRequest_Order_value["ORDER_"+strings.ToUpper(*order)]
		switch {
		case !known:
			return failf(exitUsage, "--sort must be work, total, reads, writes, watch or bytes")
		case window < time.Second || window > time.Minute:
			return failf(exitUsage, "--window must be between 1s and 1m")
		case r.Limit == 0 || r.Depth == 0:
			return failf(exitUsage, "--limit and --depth must be at least 1")
		}
		r.Order, r.WindowSeconds = adminpb.TopRequest_Order(value), uint32(window/time.Second)
		if r.Prefix, err = a.decodeKey(strings.Join(args, "")); err != nil {
			return err
		}
		return show(cmd.Context(), e, (*admin).Top, r, func(resp *adminpb.TopResponse) { a.printTop(r, resp) })
	}
	return cmd
}

// trafficFields are the rates of an entry in JSON.
var trafficFields = []string{
	"reads_per_second=reads", "read_bytes_per_second=read_bytes", "writes_per_second=writes", "write_bytes_per_second=write_bytes",
	"watch_events_per_second=watch_events", "watch_bytes_per_second=watch_bytes", "work_per_second=work",
	"scanned_keys_per_second=scanned_keys", "lease_calls_per_second=lease_calls",
}

// entriesJSON returns some fields of each entry, and its rates.
func entriesJSON(entries []*adminpb.TopEntry, specs ...string) []object {
	return each(entries, func(e *adminpb.TopEntry) object { return fields(e, specs...).and(e.Traffic, trafficFields...) })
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

// trafficRow returns the columns of an entry, of which last name it. Its work is a share of total's.
func trafficRow(t, total *adminpb.Traffic, last ...string) []string {
	size := func(r float32) string { return sizeText(uint64(r + 0.5)) }
	work := "-"
	if total.GetWork() > 0 {
		work = strconv.FormatFloat(float64(100*t.GetWork()/total.Work), 'f', 0, 32) + "%"
	}
	return append([]string{
		work, rateText(t.GetScannedKeys()), rateText(t.GetLeaseCalls()), rateText(t.GetReads()), rateText(t.GetWrites()), rateText(t.GetWatchEvents()),
		size(t.GetReadBytes()), size(t.GetWriteBytes()), size(t.GetWatchBytes()),
	}, last...)
}

// located returns the columns of a prefix or a key: its name, its ranges, and the leader of the first.
func located(name string, e *adminpb.TopEntry) []string {
	ranges := "-"
	if e.RangeId != 0 {
		ranges = decimal(e.RangeId)
	}
	if e.Ranges > 1 {
		ranges += " (+" + decimal(e.Ranges-1) + ")"
	}
	return []string{name, ranges, orDash(e.Leader)}
}

func topKeyText(e *adminpb.TopEntry) string {
	name := adminpb.KeyText(e.Key)
	if e.Truncated {
		name += " (truncated)"
	}
	if e.IsRange {
		name += " (range)"
	}
	return name
}

// printTop prints the answer of `top`.
func (a *app) printTop(r *adminpb.TopRequest, resp *adminpb.TopResponse) {
	servers := warnOfServers(a.stderr, resp.Servers)
	a.out.json(fields(r, "window_seconds").
		with("total", fields(resp.Total, trafficFields...)).
		with("prefixes", entriesJSON(resp.Prefixes, "prefix=key", "range_id,omitempty", "ranges,omitempty", "leader,omitempty")).
		with("keys", entriesJSON(resp.Keys, "key", "truncated", "is_range", "range_id,omitempty", "ranges,omitempty", "leader,omitempty")).
		with("clients", entriesJSON(resp.Clients, "address", "user")).
		with("failures", each(resp.Failures, func(f *adminpb.Failure) object { return fields(f, "address", "user", "method", "reason", "per_second") })).
		with("servers", servers))
	table := func(titles []string, entries []*adminpb.TopEntry, last func(*adminpb.TopEntry) []string) {
		a.out.table(append([]string{"WORK", "SCANNED/S", "LEASE/S", "READS/S", "WRITES/S", "EVENTS/S", "READ/S", "WRITTEN/S", "WATCHED/S"}, titles...),
			each(entries, func(e *adminpb.TopEntry) []string { return trafficRow(e.Traffic, resp.Total, last(e)...) }))
	}
	if len(resp.Prefixes)+len(resp.Clients) > 0 {
		total := &adminpb.TopEntry{Traffic: resp.Total}
		table([]string{"PREFIX", "RANGE", "LEADER"}, append([]*adminpb.TopEntry{total}, resp.Prefixes...), func(e *adminpb.TopEntry) []string {
			if e == total {
				return located("(total)", e)
			}
			return located(adminpb.KeyText(e.Key), e)
		})
		a.out.line("")
		table([]string{"KEY", "RANGE", "LEADER"}, resp.Keys, func(e *adminpb.TopEntry) []string { return located(topKeyText(e), e) })
		a.out.line("")
		table([]string{"CLIENT"}, resp.Clients, func(e *adminpb.TopEntry) []string { return []string{clientText(e.Address, e.User)} })
	} else {
		a.out.line("No such traffic in the last %d s.", r.WindowSeconds)
	}
	if len(resp.Failures) > 0 {
		a.out.line("")
		a.out.table([]string{"FAILED/S", "CLIENT", "METHOD", "REASON"}, each(resp.Failures, func(f *adminpb.Failure) []string {
			return []string{rateText(f.PerSecond), clientText(f.Address, f.User), f.Method, f.Reason}
		}))
	}
}
