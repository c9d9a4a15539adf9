package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// result is one work on one target in one round.
type result struct {
	Work, Target string
	Round        int
	// Operations were done in Seconds.
	Operations float64
	Seconds    float64
	// P50Millis, P99Millis and MaxMillis are latencies of requests.
	P50Millis, P99Millis, MaxMillis float64
	// ServerMicros and ClientMicros are CPU time for each operation, of the server that of all members;
	// BusiestMicros is that of the member that used the most, which is the limit where each has a machine.
	ServerMicros, BusiestMicros, ClientMicros float64
	// PeakMiB is the most memory that was resident during the work.
	PeakMiB float64
	// WrittenBytes is what the server wrote to the disk for each operation.
	WrittenBytes float64
	// Counts is the work of all members for each operation.
	Counts counts
	// Extra are figures of one work alone.
	Extra map[string]float64 `json:",omitempty"`
}

func (r *result) perSecond() float64 { return r.Operations / r.Seconds }

// scale makes each operation count as n.
func (r *result) scale(n float64) {
	r.Operations *= n
	r.ServerMicros /= n
	r.BusiestMicros /= n
	r.ClientMicros /= n
	r.WrittenBytes /= n
	r.Counts = r.Counts.per(nil, n)
}

// measure runs a load and takes what the server and this process used meanwhile.
func (b *bench) measure(s *server, load func() (*measured, error)) (*result, error) {
	return b.measureInto(b.Profiles, s, load)
}

// measureInto is measure with a directory for profiles, or "" for none.
func (b *bench) measureInto(profiles string, s *server, load func() (*measured, error)) (*result, error) {
	for _, m := range s.Processes() {
		if err := m.ResetPeak(); err != nil {
			return nil, err
		}
	}
	before, err := s.read()
	if err != nil {
		return nil, err
	}
	own := harness.OwnCPU()
	profiled := b.profile(s, profiles)
	m, err := load()
	if err != nil {
		return nil, err
	}
	own = harness.OwnCPU() - own
	after, err := s.read()
	if err != nil {
		return nil, err
	}
	if err := profiled(); err != nil {
		return nil, err
	}
	return b.resultOf(m, before, after, own), nil
}

// resultOf describes the current work. own is the CPU time of this process.
func (b *bench) resultOf(m *measured, first, last reading, own time.Duration) *result {
	var busiest time.Duration
	for i := range last.usages {
		busiest = max(busiest, last.usages[i].CPU-first.usages[i].CPU)
	}
	before, after := first.usages.Sum(), last.usages.Sum()
	n := float64(len(m.latencies))
	return &result{
		Work: b.current.work, Target: b.current.target, Round: b.current.round,
		Operations: n, Seconds: m.elapsed.Seconds(),
		P50Millis: m.latencies.Millis(0.5), P99Millis: m.latencies.Millis(0.99), MaxMillis: m.latencies.Millis(1),
		ServerMicros: (after.CPU - before.CPU).Seconds() * 1e6 / n, BusiestMicros: busiest.Seconds() * 1e6 / n,
		ClientMicros: own.Seconds() * 1e6 / n,
		PeakMiB:      float64(after.PeakBytes) / (1 << 20), WrittenBytes: float64(after.WrittenBytes-before.WrittenBytes) / n,
		Counts: last.counts.per(first.counts, n),
	}
}

// profile begins CPU profiles of the server's processes, unless dir is empty. wait awaits their end, and
// then saves the heap profiles, whose allocations count from the server's start.
func (b *bench) profile(s *server, dir string) (wait func() error) {
	if dir == "" {
		return func() error { return nil }
	}
	done, current := make(chan error, 1), b.current
	fetch := func(path, prefix string) error {
		return harness.Together(context.Background(), len(s.Processes()), func(ctx context.Context, i int) error {
			return harness.SaveProfile(ctx, s.Processes()[i], path, b.ProfileTime, filepath.Join(dir, prefix+current.profileName(s, i)))
		})
	}
	go func() { done <- fetch(fmt.Sprint("profile?seconds=", max(int(b.ProfileTime.Seconds()), 1)), "") }()
	return func() error { return errors.Join(<-done, fetch("heap?gc=1", "heap-")) }
}

// profileName returns the file name of the CPU profile of a member or the proxy.
func (p progress) profileName(s *server, member int) string {
	name := fmt.Sprintf("%s-%s-%d.pb.gz", p.work, p.target, p.round)
	if all := s.Processes(); len(all) > 1 {
		name = all[member].Name + "-" + name
	}
	return name
}

// add keeps a result and shows it at once: a run takes long.
func (b *bench) add(r *result) {
	b.results = append(b.results, r)
	fmt.Printf("round %d  %-8s %-14s %10.0f/s  p50 %8.2f ms  p99 %8.2f ms  max %8.2f ms  server %7.1f us (busiest %.1f)  client %6.1f us  peak %6.0f MiB  written %7.0f B/op",
		r.Round, r.Work, r.Target, r.perSecond(), r.P50Millis, r.P99Millis, r.MaxMillis, r.ServerMicros, r.BusiestMicros, r.ClientMicros, r.PeakMiB, r.WrittenBytes)
	for _, name := range sortedKeys(r.Extra) {
		fmt.Printf("  %s %.4g", name, r.Extra[name])
	}
	fmt.Println()
}

func sortedKeys(m map[string]float64) []string { return slices.Sorted(maps.Keys(m)) }

// figures are the columns of the table; for each the value of a result.
var figures = []struct {
	name  string
	value func(*result) float64
}{
	{"per second", (*result).perSecond},
	{"p50 ms", func(r *result) float64 { return r.P50Millis }},
	{"p99 ms", func(r *result) float64 { return r.P99Millis }},
	{"server us/op", func(r *result) float64 { return r.ServerMicros }},
	{"busiest us/op", func(r *result) float64 { return r.BusiestMicros }},
	{"client us/op", func(r *result) float64 { return r.ClientMicros }},
	{"peak MiB", func(r *result) float64 { return r.PeakMiB }},
	{"written B/op", func(r *result) float64 { return r.WrittenBytes }},
}

// of returns the figures of a work on a target over all rounds, in the order of the rounds.
func (b *bench) of(work, target string) []*result {
	var rs []*result
	for _, r := range b.results {
		if r.Work == work && r.Target == target {
			rs = append(rs, r)
		}
	}
	return rs
}

// report prints medians over the rounds, and the medians of the ratios to the first target within each round: other
// work on the machine changes from round to round and spoils ratios of medians.
func (b *bench) report(w io.Writer) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(t, "\nwork\tserver\t")
	for _, f := range figures {
		fmt.Fprintf(t, "%s\t", f.name)
	}
	fmt.Fprintln(t)
	for _, work := range b.Works {
		for i, target := range b.targets {
			rs := b.of(work, target.name)
			if len(rs) == 0 {
				continue
			}
			fmt.Fprintf(t, "%s\t%s\t", work, target.name)
			for _, f := range figures {
				printFigure(t, rs, b.baseOf(work, i), f.value)
			}
			fmt.Fprintln(t)
		}
	}
	t.Flush()
	b.reportCounts(w)
	b.reportExtras(w)
}

// reportCounts prints the work per operation, with a dash where a server does not count it.
func (b *bench) reportCounts(w io.Writer) {
	all := counts{}
	for _, r := range b.results {
		maps.Copy(all, r.Counts)
	}
	names := sortedKeys(all)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(t, "\nper operation\tserver\t%s\t\n", strings.Join(names, "\t"))
	for _, work := range b.Works {
		for _, target := range b.targets {
			rs := b.of(work, target.name)
			if len(rs) == 0 {
				continue
			}
			fmt.Fprintf(t, "%s\t%s\t", work, target.name)
			for _, name := range names {
				if _, counted := rs[0].Counts[name]; counted {
					fmt.Fprintf(t, "%.2f\t", harness.Median(rs, func(r *result) float64 { return r.Counts[name] }))
				} else {
					fmt.Fprint(t, "-\t")
				}
			}
			fmt.Fprintln(t)
		}
	}
	t.Flush()
}

// baseOf returns the results that those of the i-th target are compared with; none for the first.
func (b *bench) baseOf(work string, i int) []*result {
	if i == 0 {
		return nil
	}
	return b.of(work, b.targets[0].name)
}

// printFigure prints one cell: the median, and the median of the ratios to base.
func printFigure(w io.Writer, rs, base []*result, value func(*result) float64) {
	fmt.Fprintf(w, "%.4g", harness.Median(rs, value))
	if n := min(len(rs), len(base)); n > 0 {
		ratios := make([]float64, n)
		for j := range n {
			ratios[j] = value(rs[j]) / value(base[j])
		}
		fmt.Fprintf(w, " (%.2fx)", harness.Median(ratios, func(v float64) float64 { return v }))
	}
	fmt.Fprint(w, "\t")
}

// reportExtras prints the figures that one work alone has: the median over the rounds, and their spread.
func (b *bench) reportExtras(w io.Writer) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t)
	// Some works have several parts, with names of their own.
	var measured []string
	for _, r := range b.results {
		if !slices.Contains(measured, r.Work) {
			measured = append(measured, r.Work)
		}
	}
	for _, work := range measured {
		for _, target := range b.targets {
			rs := b.of(work, target.name)
			if len(rs) == 0 {
				continue
			}
			for _, name := range sortedKeys(rs[0].Extra) {
				fmt.Fprintf(t, "%s\t%s\t%s\t%.4g", work, name, target.name, harness.Median(rs, func(r *result) float64 { return r.Extra[name] }))
				if len(rs) > 1 {
					byValue := func(x, y *result) int { return cmp.Compare(x.Extra[name], y.Extra[name]) }
					fmt.Fprintf(t, " (%.4g to %.4g)", slices.MinFunc(rs, byValue).Extra[name], slices.MaxFunc(rs, byValue).Extra[name])
				}
				fmt.Fprintln(t)
			}
		}
	}
	t.Flush()
}
