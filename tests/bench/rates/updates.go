package rates

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// objectBytes is the size of a typical object of Kubernetes.
const objectBytes = 4096

// objectText is the half of a value that compresses.
var objectText = bytes.Repeat([]byte(`{"name":"app","ready":true},`), objectBytes)[:objectBytes/2]

// newObject returns a value that is half random, and differs from all others.
func newObject(size int) []byte {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], rand.Uint64())
	value := make([]byte, size)
	_, _ = rand.NewChaCha8(seed).Read(value[copy(value, objectText):]) // It never fails.
	return value
}

// LargeValues makes guarded updates of random keys for Sizes.Time, in a store of Sizes.MB that exceeds the caches.
func LargeValues(ctx context.Context, r *harness.Run) error {
	const clients = 64
	keys := r.MB * 1e6 / objectBytes
	return r.Alone(ctx, harness.Spec{Conns: 12}.Rivals(), func(c *harness.Cluster) error {
		// known has the last known revision of each key, as an apiserver's cache would.
		known, err := harness.Fill(ctx, c.Pool, keys, harness.Key, objectBytes, newObject)
		if err != nil {
			return err
		}
		m, err := c.Measure(func() (harness.Measured, error) {
			return harness.Saturate(ctx, c.Pool, clients, r.Time, func(ctx context.Context, conn *grpc.ClientConn) error {
				i := rand.IntN(keys)
				revision, err := update(ctx, conn, harness.Key(i), atomic.LoadInt64(&known[i]))
				atomic.StoreInt64(&known[i], revision)
				return err
			})
		})
		if err != nil {
			return err
		}
		r.Compare(c.Name, "Guarded updates", m.Rate(), harness.PerSecond)
		r.Compare(c.Name, "CPU per update", m.Micros(), harness.Micros)
		r.Compare(c.Name, "p99 of updates", m.Latencies.Millis(0.99), harness.Millis)
		return nil
	})
}

// update puts a key if it has a revision, and otherwise learns its revision and tries again. It returns the new one.
func update(ctx context.Context, conn *grpc.ClientConn, key []byte, revision int64) (int64, error) {
	for value := newObject(objectBytes); ; {
		resp, err := pb.NewKVClient(conn).Txn(ctx, harness.GuardedPut(key, value, revision))
		if err != nil || resp.Succeeded {
			return resp.GetHeader().GetRevision(), err
		}
		found := resp.Responses[0].GetResponseRange().GetKvs()
		if len(found) != 1 {
			return 0, fmt.Errorf("%s is missing", key)
		}
		revision = found[0].ModRevision
	}
}

// watched is a cluster with a watcher on each member.
type watched struct {
	*harness.Cluster
	keys int
	// updates numbers the updates. events counts those of all watchers.
	updates, events atomic.Int64
}

// Everyday measures updates at low rates: for Sizes.Settle on a new cluster, and then for Sizes.Time
// at two other rates. After a pause of Sizes.Period it measures as long without any.
func Everyday(ctx context.Context, r *harness.Run) error {
	return r.AtOnce(ctx, harness.Spec{}.Rivals(), func(clusters []*harness.Cluster) error {
		var watching sync.WaitGroup
		defer watching.Wait()
		ctx, fail := context.WithCancelCause(ctx)
		defer fail(nil)
		var all []*watched
		for _, c := range clusters {
			w := &watched{Cluster: c, keys: r.Keys}
			revision, err := w.fill(ctx)
			if err != nil {
				return err
			}
			for _, conn := range c.Pool {
				watching.Go(func() { fail(harness.WatchAll(ctx, conn, revision, func(n int) { w.events.Add(int64(n)) })) })
			}
			all = append(all, w)
		}
		if err := measureAll(ctx, r, all, 100, r.Settle, " on a new cluster"); err != nil {
			return err
		}
		for _, rate := range []int{300, 10} {
			for range r.Rounds {
				if err := measureAll(ctx, r, all, rate, r.Time, ""); err != nil {
					return err
				}
			}
		}
		return measureIdle(ctx, r, clusters)
	})
}

// measureAll measures each cluster at a rate for a duration. when ends the names of the rows.
func measureAll(ctx context.Context, r *harness.Run, all []*watched, rate int, d time.Duration, when string) error {
	// A member that idles between its turns returns memory and must take it again, so the clusters run at once if the machine has room.
	atOnce := 1
	if rate*len(all) <= 100*runtime.NumCPU() {
		atOnce = len(all)
	}
	return harness.Each(ctx, atOnce, len(all), func(ctx context.Context, slot, i int) error {
		// The requests of clusters that run at once alternate.
		if err := harness.Pause(ctx, time.Second*time.Duration(slot)/time.Duration(rate*atOnce)); err != nil {
			return err
		}
		return all[i].measure(ctx, r, rate, d, fmt.Sprintf("at %d a second%s", rate, when))
	})
}

// fill writes each key once, and returns the last revision.
func (w *watched) fill(ctx context.Context) (int64, error) {
	err := harness.Each(ctx, fewClients, w.keys, func(ctx context.Context, _, i int) error {
		return harness.Put(ctx, w.Pool[0], harness.Key(i), objectBytes)
	})
	if err != nil {
		return 0, err
	}
	return harness.Revision(ctx, w.Pool[0])
}

// measure updates keys at a rate, through all members in turn, until every watcher has all events. load ends the names of the rows.
func (w *watched) measure(ctx context.Context, r *harness.Run, rate int, d time.Duration, load string) error {
	var puts harness.Samples
	m, err := w.Measure(func() (harness.Measured, error) {
		m, err := harness.Pace(ctx, rate, d, func(ctx context.Context, _ int) error { return w.update(ctx, &puts) })
		if err != nil {
			return m, err
		}
		return m, harness.Retry(ctx, time.Millisecond, func() error {
			if got, due := w.events.Load(), w.updates.Load()*int64(len(w.Pool)); got != due {
				return fmt.Errorf("the watchers have %d of %d events", got, due)
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	r.Compare(w.Name, "CPU per update, "+load, m.Micros()/1000, harness.Millis)
	r.Compare(w.Name, "Median put, "+load, puts.Take().Millis(0.5), harness.Millis)
	return nil
}

// update gets the next key, and times its guarded put.
func (w *watched) update(ctx context.Context, puts *harness.Samples) error {
	i := int(w.updates.Add(1))
	conn, key := w.Pool.Conn(i), harness.Key(i%w.keys)
	revision, err := harness.Get(ctx, conn, key)
	if err != nil {
		return err
	}
	began := time.Now()
	resp, err := pb.NewKVClient(conn).Txn(ctx, harness.GuardedPut(key, harness.Value(objectBytes), revision))
	if err == nil && !resp.Succeeded {
		return fmt.Errorf("%s has changed since its get", key)
	}
	puts.Add(time.Since(began))
	return err
}

func measureIdle(ctx context.Context, r *harness.Run, all []*harness.Cluster) error {
	if err := harness.Pause(ctx, r.Period); err != nil {
		return err
	}
	return harness.Together(ctx, len(all), func(ctx context.Context, i int) error {
		for range r.Rounds {
			m, err := all[i].Measure(func() (harness.Measured, error) { return harness.Measured{}, harness.Pause(ctx, r.Time) })
			if err != nil {
				return err
			}
			r.Compare(all[i].Name, "CPU per idle second", 1000*m.CPU.Seconds()/r.Time.Seconds(), harness.Millis)
		}
		return nil
	})
}
