// Command overload writes to one Hawser node as fast as it accepts, and shows over time whether
// level 0, memory and read latency stay bounded. It needs Linux.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	putsPerTxn    = 128
	keyspace      = 50_000_000
	getsPerSecond = 100
	getTimeout    = time.Minute
)

type options struct {
	hawser, dir         string
	clients, valueBytes int
	duration, interval  time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flag.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk")
	flag.IntVar(&o.clients, "clients", 64, "transactions in flight")
	flag.IntVar(&o.valueBytes, "value-bytes", 900, "size of a value; LSM compactions copy those below 1 KiB")
	flag.DurationVar(&o.duration, "duration", 5*time.Minute, "length of the run")
	flag.DurationVar(&o.interval, "interval", 30*time.Second, "time covered by a row of the report")
	flag.Parse()
	harness.Main("overload", func(ctx context.Context, _ []string) error { return run(ctx, o) })
}

func run(ctx context.Context, o options) error {
	if o.clients < 1 || o.valueBytes < 1 || o.interval < time.Second || o.duration < o.interval {
		return errors.New("-clients and -value-bytes must be positive, and -interval between 1s and -duration")
	}
	hawser, err := harness.Binary("hawser", o.hawser)
	if err != nil {
		return err
	}
	cluster, err := harness.Start(ctx, processes.Options{
		Binary: hawser, Dir: o.dir, Members: 1, Flags: []string{"--quota-backend-bytes", "1099511627776"},
	})
	if err != nil {
		return err
	}
	defer cluster.Stop()
	ctx, stop := context.WithCancel(ctx)
	w := &writers{kv: pb.NewKVClient(cluster.Conns[0]), valueBytes: o.valueBytes}
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for range o.clients {
		running.Go(func() { w.run(ctx) })
	}
	return report(ctx, o, cluster.Members[0], w)
}

func randomKey() []byte { return fmt.Appendf(nil, "/data/%08d", mathrand.IntN(keyspace)) }

// writers put incompressible values to random keys, and count their transactions.
type writers struct {
	kv                pb.KVClient
	valueBytes        int
	succeeded, failed atomic.Int64

	mu sync.Mutex
	// written has one key of each successful transaction.
	written [][]byte
}

// writtenKey returns a random key that exists, or nil if there is none yet.
func (w *writers) writtenKey() []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.written) == 0 {
		return nil
	}
	return w.written[mathrand.IntN(len(w.written))]
}

func (w *writers) run(ctx context.Context) {
	for ctx.Err() == nil {
		values := make(map[string][]byte, putsPerTxn)
		for len(values) < putsPerTxn {
			value := make([]byte, w.valueBytes)
			_, _ = rand.Read(value) // It never fails.
			values[string(randomKey())] = value
		}
		txn := &pb.TxnRequest{}
		for key, value := range values {
			txn.Success = append(txn.Success, harness.PutOp([]byte(key), value))
		}
		if _, err := w.kv.Txn(ctx, txn); err != nil {
			w.failed.Add(1)
			continue
		}
		w.succeeded.Add(1)
		w.mu.Lock()
		w.written = append(w.written, txn.Success[0].GetRequestPut().Key)
		w.mu.Unlock()
	}
}

// report reads keys on a connection of its own, and prints a row for each interval.
func report(ctx context.Context, o options, node *processes.Member, w *writers) error {
	conn, err := node.Conn()
	if err != nil {
		return err
	}
	defer conn.Close()
	fmt.Println("| Until | Puts/s | Failed transactions | Get p99 | Slowest get | Most sublevels | Highest pressure | Most resident memory | On disk |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|")
	for until := o.interval; until <= o.duration; until += o.interval {
		start := time.Now()
		var (
			peak     gauges
			peakErr  error
			sampling sync.WaitGroup
		)
		sampling.Go(func() {
			for tick := time.Tick(time.Second); peakErr == nil && ctx.Err() == nil && time.Since(start) < o.interval; <-tick {
				peakErr = peak.raise(node)
			}
		})
		gets, err := timeGets(ctx, pb.NewKVClient(conn), w, o.interval)
		sampling.Wait()
		if err := cmp.Or(err, peakErr); err != nil {
			return err
		}
		fmt.Printf("| %v | %.0f | %d | %.0f ms | %.0f ms | %.0f | %.0f | %.0f MiB | %d MB |\n", until,
			float64(w.succeeded.Swap(0)*putsPerTxn)/time.Since(start).Seconds(), w.failed.Swap(0),
			gets.Millis(0.99), gets.Millis(1),
			peak.sublevels, peak.pressure, peak.residentBytes/(1<<20), node.DiskBytes()/1e6)
	}
	return nil
}

// timeGets sends gets on a schedule, whether or not earlier ones have been answered. It returns
// their latencies in order, counted from when each was due.
func timeGets(ctx context.Context, kv pb.KVClient, w *writers, duration time.Duration) (harness.Latencies, error) {
	ctx, cancel := context.WithTimeout(ctx, duration+getTimeout)
	defer cancel()
	sending, stop := context.WithTimeout(ctx, duration)
	defer stop()
	var latencies harness.Samples
	var failure atomic.Pointer[error]
	harness.AtRate(sending, getsPerSecond, func(_ int, due time.Time) {
		key := w.writtenKey()
		if key == nil {
			key = randomKey()
		}
		if _, err := kv.Range(ctx, &pb.RangeRequest{Key: key}); err != nil {
			failure.CompareAndSwap(nil, &err)
		}
		latencies.Add(time.Since(due))
	})
	if err := failure.Load(); err != nil {
		return nil, *err
	}
	return latencies.Take(), ctx.Err()
}

type gauges struct{ sublevels, pressure, residentBytes float64 }

// raise sets each gauge to the node's present value if that is higher.
func (g *gauges) raise(node *processes.Member) error {
	response, err := http.Get(node.ClientURL() + "/metrics")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(response.Body)
	if err != nil {
		return err
	}
	for name, peak := range map[string]*float64{
		"hawser_engine_sublevels": &g.sublevels, "hawser_engine_write_pressure": &g.pressure, "process_resident_memory_bytes": &g.residentBytes,
	} {
		metrics := families[name].GetMetric()
		if len(metrics) == 0 {
			return fmt.Errorf("%s is missing", name)
		}
		*peak = max(*peak, metrics[0].GetGauge().GetValue())
	}
	return nil
}
