// Command steady measures what three members use while they idle, and at everyday rates of
// Kubernetes' updates, on etcd and on Hawser. docs/internals/measuring.md has the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// After quiescedAfter without a write, ranges have quiesced, and a member has returned its memory.
const quiescedAfter = 75 * time.Second

type options struct {
	dir           string
	flags         []string
	rates         []int
	turns, atOnce int
	turn, idle    time.Duration
}

func main() { harness.Main("steady", run) }

func run(ctx context.Context, args []string) error {
	o := options{rates: []int{300, 100, 10}}
	flags := flag.NewFlagSet("steady", flag.ContinueOnError)
	binaries := flags.String("hawser", filepath.Join("bin", "hawser"), "binaries of hawser, separated by commas")
	flags.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data; what is made there is removed")
	flags.Func("rates", "updates per second (default 300,100,10)", harness.Numbers(&o.rates))
	flags.IntVar(&o.turns, "turns", 15, "turns of each cluster at each rate")
	flags.IntVar(&o.atOnce, "at-once", 100*runtime.NumCPU(), "the most updates per second of all clusters together at which they run at once")
	flags.DurationVar(&o.turn, "turn", 4*time.Second, "length of a turn")
	flags.DurationVar(&o.idle, "idle", 20*time.Second, "length of each of the two idle measurements")
	quiesced := flags.Bool("quiesced", true, "also measure an idle cluster whose ranges have quiesced")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if o.turns < 1 || o.turn <= 0 || o.idle <= 0 {
		return errors.New("-turns, -turn and -idle must be positive")
	}
	o.flags = flags.Args()
	var rivals []*rival
	for i, name := range append([]string{"etcd"}, strings.Split(*binaries, ",")...) {
		r, err := o.start(ctx, name, i == 0)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		defer r.stop()
		rivals = append(rivals, r)
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, "work\tserver\tCPU µs\tof etcd's\tsleeps\treads and writes\tpackets\tsyncs\tdisk bytes\tget p50 ms\tput p50 ms\tp99\tevent p50 ms")
	for _, rate := range o.rates {
		used, err := o.measureRate(ctx, rivals, rate)
		if err != nil {
			return err
		}
		printRows(table, fmt.Sprintf("an update at %d/s", rate), rivals, used)
	}
	if err := o.measureIdle(ctx, table, "an idle second, after writes", rivals); err != nil || !*quiesced {
		return err
	}
	if err := harness.Pause(ctx, quiescedAfter-o.idle); err != nil {
		return err
	}
	return o.measureIdle(ctx, table, "an idle second, quiesced", rivals)
}

// measureRate returns what each rival uses for an update at a rate. They run at once if the machine has room for that,
// because a member that idles between its turns returns memory and must take it again. Otherwise they take turns.
// Syncs are counted around all turns, because a scrape leaves garbage behind.
func (o options) measureRate(ctx context.Context, rivals []*rival, rate int) ([]usage, error) {
	used, updates, together := make([]usage, len(rivals)), make([]int, len(rivals)), 1
	if rate*len(rivals) <= o.atOnce {
		together = len(rivals)
	}
	synced, err := meter(ctx, rivals, func() error {
		for turn := 0; turn < o.turns*len(rivals); turn += together {
			first := turn % len(rivals)
			group := rivals[first : first+together]
			u, err := meter(ctx, group, func() error {
				return harness.Together(ctx, together, func(ctx context.Context, i int) error {
					// The rivals' requests alternate.
					err := harness.Pause(ctx, time.Second*time.Duration(i)/time.Duration(rate*together))
					n, failed := group[i].load(ctx, rate, o.turn)
					updates[first+i] += n
					return errors.Join(err, failed)
				})
			}, (*rival).readPackets, (*rival).readProcesses)
			if err != nil {
				return err
			}
			for i := range u {
				used[first+i] = used[first+i].plus(u[i], 1)
			}
		}
		return nil
	}, (*rival).readSyncs)
	for i := range synced {
		used[i] = usage{}.plus(used[i].plus(synced[i], 1), 1/float64(updates[i]))
	}
	return used, err
}

// measureIdle prints what the rivals use in a second, measured at the same time.
func (o options) measureIdle(ctx context.Context, w io.Writer, work string, rivals []*rival) error {
	used, err := meter(ctx, rivals, func() error { return harness.Pause(ctx, o.idle) },
		(*rival).readSyncs, (*rival).readPackets, (*rival).readProcesses)
	if err != nil {
		return err
	}
	for i := range used {
		used[i] = usage{}.plus(used[i], 1/o.idle.Seconds())
	}
	printRows(w, work, rivals, used)
	return nil
}

// printRows prints a row for each rival, of which etcd is the first, and takes their latencies.
func printRows(w io.Writer, work string, rivals []*rival, used []usage) {
	for i, r := range rivals {
		u, puts := used[i], r.puts.Take()
		fmt.Fprintf(w, "%s\t%s\t%.0f\t%.2fx\t%.1f\t%.1f\t%.1f\t%.2f\t%.0f", work, r.name,
			u[cpuMicros], u[cpuMicros]/used[0][cpuMicros], u[sleeps], u[transfers], u[packets], u[syncs], u[diskBytes])
		if len(puts) > 0 {
			fmt.Fprintf(w, "\t%.2f\t%.2f\t%.2f\t%.2f", r.gets.Take().Millis(0.5), puts.Millis(0.5), puts.Millis(0.99), r.events.Take().Millis(0.5))
		}
		fmt.Fprintln(w)
	}
}
