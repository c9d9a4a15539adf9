package main

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	valueBytes = 256
	// loadKeys is how many keys the puts overwrite.
	loadKeys    = 20_000
	connections = 12
)

func keyAt(i int) []byte { return fmt.Appendf(nil, "/bench/keys/%09d", i) }

// randomBytes is cut into values, which therefore do not compress.
var randomBytes = func() []byte {
	b := make([]byte, 16<<20)
	_, _ = rand.Read(b) // it never fails
	return b
}()

func randomValue() []byte {
	return randomBytes[mathrand.IntN(len(randomBytes)-valueBytes):][:valueBytes]
}

// writers put random keys into a cluster.
type writers []pb.KVClient

func newWriters(c *harness.Cluster) (w writers, _ error) {
	conns, err := c.Connect(c.Members, connections)
	for _, conn := range conns {
		w = append(w, pb.NewKVClient(conn))
	}
	return w, err
}

// put runs clients with one put in flight each. With a rate, they share a schedule, and catch up
// with it if they fall behind. It returns the number of puts and the time until the last had ended.
func (w writers) put(ctx context.Context, clients int, perSecond float64, length time.Duration) (int, time.Duration, error) {
	var next, done atomic.Int64
	begin := time.Now()
	err := harness.Together(ctx, clients, func(ctx context.Context, client int) error {
		for time.Since(begin) < length {
			if perSecond > 0 {
				due := time.Duration(float64(next.Add(1)) / perSecond * float64(time.Second))
				if due > length {
					return nil
				}
				if err := harness.Pause(ctx, due-time.Since(begin)); err != nil {
					return err
				}
			}
			if _, err := w[client%len(w)].Put(ctx, &pb.PutRequest{Key: keyAt(mathrand.IntN(loadKeys)), Value: randomValue()}); err != nil {
				return err
			}
			done.Add(1)
		}
		return nil
	})
	return int(done.Load()), time.Since(begin), err
}

// highestRate returns the fastest of the loads with each number of clients, and that number.
func highestRate(ctx context.Context, o *options, c *harness.Cluster, target string) (best result, clients int, _ error) {
	w, err := newWriters(c)
	if err != nil {
		return best, 0, err
	}
	if _, _, err := w.put(ctx, o.Clients[0], 0, o.Duration/8); err != nil { // a warm-up
		return best, 0, err
	}
	for _, n := range o.Clients {
		var puts int
		var took time.Duration
		cpu, err := cpuOf(c, func() (err error) {
			puts, took, err = w.put(ctx, n, 0, o.Duration)
			return err
		})
		if err != nil {
			return best, 0, fmt.Errorf("%d clients of %s: %w", n, target, err)
		}
		if r := newResult("put", target, puts, took, cpu); clients == 0 || r.rate() > best.rate() {
			best, clients = r, n
		}
	}
	return best, clients, nil
}

// measureRate loads the source alone, then the source while it is followed, and last the follower
// after its promotion.
func measureRate(ctx context.Context, o *options, record func(result)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := startSource(ctx, o, o.Members)
	if err != nil {
		return err
	}
	defer s.Stop()
	alone, clients, err := highestRate(ctx, o, s.Cluster, "etcd")
	if err != nil {
		return err
	}
	record(alone)
	if err := s.compact(ctx); err != nil {
		return err
	}
	f, err := startFollower(ctx, o)
	if err != nil {
		return err
	}
	defer f.Stop()
	if err := f.load(ctx, s); err != nil {
		return err
	}
	w, err := newWriters(s.Cluster)
	if err != nil {
		return err
	}
	for _, load := range []struct {
		work      string
		perSecond float64
	}{{"half", alone.rate() / 2}, {"full", 0}} {
		var revisions int
		var took time.Duration
		var lags harness.Latencies
		var rejected atomic.Int64
		probe := retryingClient{pb.NewKVClient(s.Conns[0]), &rejected}
		cpu, err := cpuOf(f.Cluster, func() (err error) {
			lags, err = lagDuring(ctx, o, s, f, probe, func() (err error) {
				revisions, took, err = w.retrying(&rejected).put(ctx, clients, load.perSecond, 2*o.Duration)
				return err
			})
			return err
		})
		if err != nil {
			return fmt.Errorf("at the %s rate: %w", load.work, err)
		}
		r := newResult(load.work, "follower", revisions, took, cpu)
		r.P50Millis, r.P99Millis, r.MaxMillis = lags.Millis(0.5), lags.Millis(0.99), lags.Millis(1)
		r.Rejected = rejected.Load()
		record(r)
	}
	if err := f.command(ctx, "promote"); err != nil {
		return err
	}
	s.Close()
	promoted, _, err := highestRate(ctx, o, f.Cluster, "hawser")
	if err == nil {
		record(promoted)
	}
	return err
}
