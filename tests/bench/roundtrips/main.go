// Command roundtrips measures calls on clusters with a delay between their members, for etcd and
// Hawser in the same run, and prints Markdown tables. A missed target is bold; it is no failure.
//
//	go run ./tests/bench/roundtrips                                  everything, about four minutes
//	go run ./tests/bench/roundtrips -layouts 3x8 -rows put,txn-8     a part
//	go run ./tests/bench/roundtrips -h                               all options
//
// Clients reach their member or proxy without delay.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

type options struct {
	layouts             []layout
	rows                []*row
	hawser, dir, json   string
	hawserFlags         []string
	delay, span, settle time.Duration
}

func main() { harness.Main("roundtrips", run) }

func parse(args []string) (*options, error) {
	var all []string
	for _, r := range rows {
		all = append(all, r.name)
	}
	o := &options{}
	flags := flag.NewFlagSet("roundtrips", flag.ContinueOnError)
	layouts := flags.String("layouts", "3x1,3x8,3x64,5x1,5x8,5x64,6x8,proxy-3x8",
		"MEMBERSxRANGES; more than five members get --replicas 3, and proxy- puts a standalone proxy in front")
	names := flags.String("rows", strings.Join(all, ","), "rows to measure")
	hawserFlags := flags.String("hawser-flags", "", "more flags for Hawser's members, separated by spaces")
	flags.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "Hawser binary")
	flags.StringVar(&o.dir, "dir", "bin", "directory for the data, on a disk")
	flags.StringVar(&o.json, "json", "", "file for the results; none if empty")
	flags.DurationVar(&o.delay, "delay", 10*time.Millisecond, "round-trip time between members")
	flags.DurationVar(&o.span, "span", time.Second, "least duration of each measurement")
	flags.DurationVar(&o.settle, "settle", 2*time.Second, "how long all ranges are written before the first measurement")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if flags.NArg() > 0 || o.delay <= 0 || o.span <= 0 {
		return nil, errors.New("-delay and -span must be positive, and there are no arguments")
	}
	o.hawserFlags = strings.Fields(*hawserFlags)
	for text := range strings.SplitSeq(*layouts, ",") {
		l, err := parseLayout(text)
		if err != nil {
			return nil, err
		}
		o.layouts = append(o.layouts, l)
	}
	for name := range strings.SplitSeq(*names, ",") {
		i := slices.Index(all, name)
		if i < 0 {
			return nil, fmt.Errorf("row %q: not one of %s", name, strings.Join(all, ", "))
		}
		o.rows = append(o.rows, rows[i])
	}
	return o, nil
}

func run(ctx context.Context, args []string) (err error) {
	o, err := parse(args)
	if err != nil {
		return err
	}
	hawser, err := harness.Binary("hawser", o.hawser)
	if err != nil {
		return err
	}
	etcd, err := harness.Binary("etcd", "")
	if err != nil {
		return err
	}
	found := results{}
	// What was measured before a failure is still worth reading.
	defer func() {
		found.print(os.Stdout, o)
		err = errors.Join(err, found.writeJSON(o.json))
	}()
	for _, l := range o.layouts {
		own := slices.DeleteFunc(slices.Clone(o.rows), func(r *row) bool { return !r.appliesTo(l) })
		// One etcd cluster serves all layouts with as many members.
		base := slices.DeleteFunc(slices.Clone(o.rows), func(r *row) bool {
			_, measured := found[cell{l.etcd(), r}]
			return measured || !slices.ContainsFunc(o.layouts, func(x layout) bool { return x.etcd() == l.etcd() && r.needsEtcd(x) })
		})
		if err := o.measure(ctx, etcd, l.etcd(), base, found); err != nil {
			return err
		}
		if err := o.measure(ctx, hawser, l, own, found); err != nil {
			return err
		}
	}
	return nil
}

// rowPatience bounds what a row may take beyond its spans.
const rowPatience = 2 * time.Minute

// measure runs the rows on a new cluster.
func (o *options) measure(ctx context.Context, binary string, l layout, todo []*row, found results) error {
	if len(todo) == 0 {
		return nil
	}
	c, err := o.start(ctx, binary, l)
	if err != nil {
		return fmt.Errorf("%s: %w", l, err)
	}
	defer c.Stop()
	for _, r := range todo {
		limited, cancel := context.WithTimeout(ctx, rowPatience+10*o.span)
		var f figure
		// Ranges quiesce when nobody writes, and waking them is not what is measured.
		if err = c.writeAllSlots(limited); err == nil {
			f, err = r.measure(limited, c)
		}
		cancel()
		if err != nil {
			return fmt.Errorf("%s, %s: %w", l, r.name, errors.Join(err, c.Ended()))
		}
		found[cell{l, r}] = f
		fmt.Fprintf(os.Stderr, "%-10s %-15s %s\n", l, r.name, r.format(f))
	}
	return c.describe(ctx)
}
