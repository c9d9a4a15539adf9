// Package isolation measures what heavy clients cost a quiet one on three members. Its sections warm up
// for Sizes.Settle, measure for Sizes.Time, and compact every Sizes.Period. A storm has Sizes.Keys watchers.
package isolation

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/bench/transfer"
)

const (
	writers = 64
	// stormConns are shared by the watchers of a storm.
	stormConns = 200
)

// BesideBulkWriters times the quiet client beside writers of large transactions.
func BesideBulkWriters(ctx context.Context, r *harness.Run) error {
	return r.Alone(ctx, harness.Spec{}.Rivals(), func(c *harness.Cluster) error {
		o, err := beside(ctx, r, c, bulkWriters("bulk", writers), compactor(r.Period))
		if err != nil {
			return err
		}
		o.record(r, c.Name)
		r.Show(c.Name, "The writers' throughput", float64(o.loads[0].Bytes)/o.elapsed.Seconds()/1e6, harness.MB+harness.PerSecond)
		return nil
	})
}

// BesideAnImport times the quiet client beside `hawser import`, which loads Sizes.Keys records under one new prefix after the other.
func BesideAnImport(ctx context.Context, r *harness.Run) error {
	file, err := transfer.WriteFile(r)
	defer os.Remove(file)
	if err != nil {
		return err
	}
	imports := load{clients: 1, run: func(ctx context.Context, c *harness.Cluster, _ *grpc.ClientConn, _ int, t *harness.Tally) {
		for i := 0; ctx.Err() == nil; i++ {
			if err := transfer.Command(ctx, r, c, "import", file, "--prefix", fmt.Sprint("/import", i)); err != nil {
				t.Fail(ctx, err)
			}
		}
	}}
	return r.Alone(ctx, harness.Spec{}.Rivals(), func(c *harness.Cluster) error {
		o, err := beside(ctx, r, c, imports)
		if err == nil {
			o.record(r, c.Name)
		}
		return err
	})
}

// BesideAStorm times the quiet client beside watchers that all reconnect at once.
func BesideAStorm(ctx context.Context, r *harness.Run) error { return storm(ctx, r, harness.Spec{}) }

// StormOnOneMember is BesideAStorm on a single member, which has 1 GiB if it is Hawser's.
func StormOnOneMember(ctx context.Context, r *harness.Run) error {
	return storm(ctx, r, harness.Spec{Members: 1, HawserFlags: []string{"--memory-limit-bytes", "1GiB"}})
}

// StormThroughAProxy is BesideAStorm with the watchers behind the system's own proxy.
func StormThroughAProxy(ctx context.Context, r *harness.Run) error {
	return storm(ctx, r, harness.Spec{Proxied: true})
}

func storm(ctx context.Context, r *harness.Run, spec harness.Spec) error {
	return r.Alone(ctx, spec.Rivals(), func(c *harness.Cluster) error {
		o, err := beside(ctx, r, c, reconnectStorm(r.Keys, stormConns))
		if err != nil {
			return err
		}
		o.record(r, c.Name)
		created := float64(o.loads[0].Operations)
		r.Compare(c.Name, "Watchers created", created/o.elapsed.Seconds(), harness.PerSecond)
		r.Compare(c.Name, "CPU per watcher", float64(o.cpu.Microseconds())/max(created, 1), harness.Micros)
		return nil
	})
}

// LimitMiB is the memory limit of UnderALimit.
const LimitMiB = 512

// UnderALimit runs all kinds of neighbours at once against Hawser's memory limit. Its listers read Sizes.MB.
func UnderALimit(ctx context.Context, r *harness.Run) error {
	const listersEach = 16
	spec := harness.Spec{Name: harness.Hawser, HawserFlags: []string{"--memory-limit-bytes", fmt.Sprint(LimitMiB << 20)}}
	listed := dataset{listPrefix, r.MB * 1e6 / valueBytes, valueBytes}
	return r.Alone(ctx, []harness.Spec{spec}, func(c *harness.Cluster) error {
		o, err := beside(ctx, r, c, listers(listed, listersEach, 0), listers(listed, listersEach, pageKeys),
			bulkWriters("bulk", writers), bulkWriters("bulk2", 2), reconnectStorm(r.Keys, stormConns), compactor(r.Period))
		if err != nil {
			return err
		}
		o.record(r, c.Name)
		if o.loads[0].Operations == 0 {
			r.Note("No list succeeded that asked for all keys at once.")
		}
		return nil
	})
}

// outcome is what the quiet client and each of its neighbours have seen.
type outcome struct {
	quiet quietPeriod
	loads []harness.Counts
	// cpu is what the servers have used in the elapsed time.
	elapsed, cpu time.Duration
	peakMiB      float64
}

func (o outcome) record(r *harness.Run, column string) {
	r.Show(column, "The quiet client's median put", o.quiet.Latencies.Millis(0.5), harness.Millis)
	r.Compare(column, "The quiet client's p99", o.quiet.Latencies.Millis(0.99), harness.Millis)
	rejected, failed := o.quiet.Counts.Failed()
	r.Count(column, "Its failed puts", rejected+failed)
	r.Count(column, "Its lost leases", o.quiet.LeasesLost)
	var neighbours harness.Counts
	for _, counts := range o.loads {
		neighbours.Add(counts)
	}
	rejected, failed = neighbours.Failed()
	r.Count(column, "Rejected calls of the others", rejected)
	r.Count(column, "Their other errors", failed)
	if failed > 0 {
		harness.Say("%s: %v", column, neighbours.Failures)
	}
	r.Show(column, "Peak memory of a node", o.peakMiB, harness.MiB)
}

// beside stores the data of some loads, and runs them beside the quiet client.
func beside(ctx context.Context, r *harness.Run, c *harness.Cluster, loads ...load) (o outcome, _ error) {
	for i, l := range loads {
		if i > 0 && l.data == loads[i-1].data {
			continue
		}
		if err := l.data.fill(ctx, c); err != nil {
			return o, err
		}
	}
	quiet, err := startQuiet(ctx, c.Members[0].ClientURL())
	if err != nil {
		return o, err
	}
	defer quiet.kill()
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	tallies := make([]harness.Tally, len(loads))
	for i, l := range loads {
		conns, err := c.Connect(c.Members, l.clients)
		if err != nil {
			return o, err
		}
		for client, conn := range conns {
			clients.Go(func() { l.run(ctx, c, conn, client, &tallies[i]) })
		}
	}
	// period waits, and takes what all clients have seen meanwhile.
	period := func(d time.Duration, last bool) (o outcome, err error) {
		began := time.Now()
		if err := harness.Pause(ctx, d); err != nil {
			return o, err
		}
		o.elapsed = time.Since(began)
		for i := range tallies {
			o.loads = append(o.loads, tallies[i].Take())
		}
		o.quiet, err = quiet.take(last)
		return o, err
	}
	warmUp, err := period(r.Settle, false)
	if err != nil {
		return o, err
	}
	before, err := c.Usages()
	if err != nil {
		return o, err
	}
	if o, err = period(r.Time, true); err != nil {
		return o, err
	}
	// The quiet client's errors and lost leases count in the warm-up too.
	o.quiet.Counts.Add(warmUp.quiet.Counts)
	o.quiet.LeasesLost += warmUp.quiet.LeasesLost
	used, err := c.Usages()
	o.peakMiB = used.PeakMiB()
	for i := range used {
		o.cpu += used[i].CPU - before[i].CPU
	}
	return o, err
}
