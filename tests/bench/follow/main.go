// Command follow measures a follower of three nodes behind a distant etcd: its CPU per revision, its
// lag and its memory. docs/internals/measuring.md describes the method. It needs Linux.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// options are the flags. The exported ones are written with the results.
type options struct {
	Members, SmallKeys, LargeKeys int
	Clients                       []int
	Delay, Duration               time.Duration
	MemoryLimitBytes              uint64

	parts, etcd, hawser, dir, json string
}

// result is one load on one target, or one step of the memory part.
type result struct {
	Work   string `json:"work"`
	Target string `json:"target"`
	// Operations are revisions or, in the memory part, keys.
	Operations int     `json:"operations"`
	Seconds    float64 `json:"seconds"`
	// ServerMicros is the CPU time of all members of the target per operation.
	ServerMicros float64 `json:"serverMicros"`
	// The percentiles are those of the lag.
	P50Millis float64 `json:"p50Millis,omitempty"`
	P99Millis float64 `json:"p99Millis,omitempty"`
	MaxMillis float64 `json:"maxMillis,omitempty"`
	// Rejected counts the puts that the source rejected while it was followed.
	Rejected int64 `json:"rejected,omitempty"`
	// PeakMiB is the largest VmHWM of a member.
	PeakMiB float64 `json:"peakMiB,omitempty"`
}

func newResult(work, target string, operations int, took, cpu time.Duration) result {
	return result{
		Work: work, Target: target, Operations: operations, Seconds: took.Seconds(),
		ServerMicros: float64(cpu.Microseconds()) / float64(max(operations, 1)),
	}
}

func (r result) rate() float64 { return float64(r.Operations) / r.Seconds }

func (r result) String() string {
	text := fmt.Sprintf("%s, %s: %d in %.1f s, %.0f/s, %.1f us of CPU each", r.Work, r.Target, r.Operations, r.Seconds, r.rate(), r.ServerMicros)
	if r.MaxMillis > 0 {
		text += fmt.Sprintf("; lag p50 %.0f ms, p99 %.0f ms, max %.0f ms", r.P50Millis, r.P99Millis, r.MaxMillis)
	}
	if r.Rejected > 0 {
		text += fmt.Sprintf("; the source rejected %d puts", r.Rejected)
	}
	if r.PeakMiB > 0 {
		text += fmt.Sprintf("; peak %.0f MiB", r.PeakMiB)
	}
	return text
}

// parts pass each result to record as soon as it is known.
var parts = map[string]func(ctx context.Context, o *options, record func(result)) error{
	"rate": measureRate, "memory": measureMemory, "scattered": measureScattered, "move": measureMove,
}

func main() { harness.Main("follow", run) }

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	var results []result
	save := func() error { return harness.WriteJSON(o.json, map[string]any{"options": o, "results": results}) }
	// A file that cannot be written should fail the run now, and not at its end.
	if err := save(); err != nil {
		return err
	}
	record := func(r result) {
		fmt.Println(r)
		results = append(results, r)
	}
	var failed error
	for name := range strings.SplitSeq(o.parts, ",") {
		if err := parts[name](ctx, o, record); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", name, err))
		}
		if err := save(); err != nil || ctx.Err() != nil {
			return errors.Join(failed, err, ctx.Err())
		}
	}
	return failed
}

// parse reads and checks the flags.
func parse(args []string) (*options, error) {
	o := &options{Members: 3, Clients: []int{256, 1024}}
	f := flag.NewFlagSet("follow", flag.ContinueOnError)
	f.StringVar(&o.parts, "parts", "rate,memory", "any of rate,memory,scattered,move")
	f.DurationVar(&o.Delay, "delay", 50*time.Millisecond, "round-trip time between the follower and the source")
	f.DurationVar(&o.Duration, "duration", 8*time.Second, "length of each load")
	f.Func("clients", "numbers of clients with which to search for the highest rate (default 256,1024)", harness.Numbers(&o.Clients))
	f.IntVar(&o.SmallKeys, "small-keys", 250_000, "keys of the small store, which the part move uses too")
	f.IntVar(&o.LargeKeys, "large-keys", 1_000_000, "keys of the large store")
	limit := f.String("memory-limit-bytes", "256MiB", "each node's limit in the memory and scattered parts")
	f.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	f.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk")
	f.StringVar(&o.json, "json", filepath.Join("bin", "bench-follow.json"), "file for the results")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	switch {
	case f.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q", f.Arg(0))
	case o.Duration <= 0 || o.Delay < 0 || min(o.SmallKeys, o.LargeKeys) < 1:
		return nil, errors.New("-duration and the numbers of keys must be positive, and -delay may not be negative")
	}
	for name := range strings.SplitSeq(o.parts, ",") {
		if parts[name] == nil {
			return nil, fmt.Errorf("no part %q; there are rate, memory, scattered and move", name)
		}
	}
	var err error
	if o.MemoryLimitBytes, err = humanize.ParseBytes(*limit); err != nil {
		return nil, fmt.Errorf("-memory-limit-bytes: %w", err)
	}
	if o.hawser, err = harness.Binary("hawser", o.hawser); err != nil {
		return nil, err
	}
	o.etcd, err = harness.Binary("etcd", "")
	return o, err
}
