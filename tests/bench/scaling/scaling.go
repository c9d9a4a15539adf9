// Package scaling measures what more members gain. It makes the members the bottleneck, by capping each one's CPU or link,
// so that one machine can show that. Its sections begin with one range, send requests for Sizes.Keys keys to each cluster for
// Sizes.Time, and measure the last Sizes.Period.
package scaling

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// requestLimit is above the servers' own request timeout.
const requestLimit = 30 * time.Second

// work is a kind of load.
type work struct {
	name string
	// request makes a request with random keys, and reports whether it counts.
	request    func(ctx context.Context, conn *grpc.ClientConn, keys, valueBytes int) (bool, error)
	valueBytes int
	// watchers is how many clients watch all keys.
	watchers int
	// proxied requests go through the cluster's proxy.
	proxied bool
}

func put(ctx context.Context, conn *grpc.ClientConn, keys, valueBytes int) (bool, error) {
	return true, harness.Put(ctx, conn, harness.Key(rand.IntN(keys)), valueBytes)
}

func putTwo(ctx context.Context, conn *grpc.ClientConn, keys, valueBytes int) (bool, error) {
	first := rand.IntN(keys)
	second := (first + 1 + rand.IntN(keys-1)) % keys
	return true, harness.PutTwo(ctx, conn, harness.Key(first), harness.Key(second), valueBytes)
}

func get(ctx context.Context, conn *grpc.ClientConn, keys, _ int) (bool, error) {
	_, err := harness.Get(ctx, conn, harness.Key(rand.IntN(keys)))
	return true, err
}

// update gets a key and puts it, as Kubernetes does. It does not count if another client has written the key meanwhile.
func update(ctx context.Context, conn *grpc.ClientConn, keys, valueBytes int) (bool, error) {
	key := harness.Key(rand.IntN(keys))
	revision, err := harness.Get(ctx, conn, key)
	if err != nil {
		return false, err
	}
	resp, err := pb.NewKVClient(conn).Txn(ctx, harness.GuardedPut(key, harness.Value(valueBytes), revision))
	return resp.GetSucceeded(), err
}

// slowTimers are the flags for members whose messages can take seconds.
var slowTimers = []string{"--heartbeat-interval", "300", "--election-timeout", "3000"}

// layouts returns three members of etcd, and Hawser's clusters of the given sizes. All keep three copies of a key.
func layouts(spec harness.Spec, sizes ...int) []harness.Spec {
	spec.HawserFlags = []string{"--replicas", "3"}
	specs := []harness.Spec{spec.Named(harness.Etcd)}
	for _, spec.Members = range sizes {
		specs = append(specs, spec.Named(fmt.Sprint(spec.Members, " members")))
	}
	return specs
}

// CappedLinks lets each member send 8 Mbit/s, from Sizes.Settle after the fill. The largest cluster
// runs after the others, because all of them at once need more than two cores to fill their links.
func CappedLinks(ctx context.Context, r *harness.Run) error {
	const bitsPerSecond, clients, valueBytes = 8_000_000, 4, 16 << 10
	works := []work{{name: "Puts", request: put, valueBytes: valueBytes}, {name: "Gets", request: get, valueBytes: valueBytes}}
	measure := func(all []*harness.Cluster, w work) error {
		// The fill is many times faster than the cap allows, so its last messages must arrive first.
		if err := harness.Pause(ctx, r.Settle); err != nil {
			return err
		}
		for _, c := range all {
			for place := range c.Members {
				if err := c.Network.Cap(place, bitsPerSecond); err != nil {
					return err
				}
			}
		}
		_, err := saturate(ctx, r, all, w, clients)
		return err
	}
	specs := layouts(harness.Spec{Isolated: true, Flags: slowTimers}, 3, 6, 12)
	largest := len(specs) - 1
	if err := eachWork(ctx, r, specs[:largest], works, measure); err != nil {
		return err
	}
	return eachWork(ctx, r, specs[largest:], works, measure)
}

// eachWork calls measure with new, filled clusters for each work.
func eachWork(ctx context.Context, r *harness.Run, specs []harness.Spec, works []work, measure func([]*harness.Cluster, work) error) error {
	for range r.Rounds {
		for _, w := range works {
			if r.Skips(w.name) {
				continue
			}
			err := r.AtOnce(ctx, specs, func(all []*harness.Cluster) error {
				if err := fillKeys(ctx, all, r.Keys, w); err != nil {
					return err
				}
				return measure(all, w)
			})
			if err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
		}
	}
	return nil
}

// fillKeys stores the keys of a work in each cluster.
func fillKeys(ctx context.Context, all []*harness.Cluster, keys int, w work) error {
	for _, c := range all {
		if _, err := harness.Fill(ctx, c.Conns, keys, harness.Key, w.valueBytes, harness.Value); err != nil {
			return fmt.Errorf("%s: %w", c.Name, err)
		}
	}
	return nil
}

// load has the outcomes of the clients of one cluster, and the events of its watchers.
type load struct{ requests, events harness.Tally }

// start starts the watchers, and a number of clients for each member. They run until ctx ends.
func (l *load) start(ctx context.Context, tasks *sync.WaitGroup, c *harness.Cluster, w work, keys, clients int) error {
	pool := harness.Pool(c.Conns)
	if w.proxied {
		pool = c.Pool
	}
	revision, err := harness.Revision(ctx, pool[0])
	if err != nil {
		return err
	}
	for i := range w.watchers {
		tasks.Go(func() {
			got := func(events int) { l.events.Add(harness.Counts{Operations: events}) }
			l.requests.Fail(ctx, harness.WatchAll(ctx, pool[i*len(pool)/w.watchers], revision, got))
		})
	}
	for client := range clients * len(c.Members) {
		tasks.Go(func() {
			for ctx.Err() == nil {
				call, cancel := context.WithTimeout(ctx, requestLimit)
				counts, err := w.request(call, pool.Conn(client), keys, w.valueBytes)
				cancel()
				if err != nil {
					l.requests.Fail(ctx, err)
				} else if counts {
					l.requests.Add(harness.Counts{Operations: 1})
				}
			}
		})
	}
	return nil
}

// saturate loads all clusters, and records their rates in the last period. It notes whatever qualifies those.
// It returns the part of a core that each member of each cluster has used in that period.
func saturate(ctx context.Context, r *harness.Run, all []*harness.Cluster, w work, clients int) (cores [][]float64, _ error) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	loads := make([]load, len(all))
	for i, c := range all {
		if err := loads[i].start(ctx, &tasks, c, w, r.Keys, clients); err != nil {
			return nil, err
		}
	}
	if err := harness.Pause(ctx, r.Time-r.Period); err != nil {
		return nil, err
	}
	for i, c := range all {
		loads[i].events.Take()
		if failed := loads[i].requests.Take().Failures; len(failed) > 0 {
			harness.Say("%s, before the measurement: %v", c.Name, failed)
		}
	}
	began := time.Now()
	before, errBefore := harness.ReadTicks()
	cores, errCores := coresDuring(ctx, all, r.Period)
	after, errAfter := harness.ReadTicks()
	if err := cmp.Or(errCores, errBefore, errAfter); err != nil {
		return nil, err
	}
	seconds := time.Since(began).Seconds()
	for i, c := range all {
		done, events := loads[i].requests.Take(), loads[i].events.Take().Operations
		if done.Operations == 0 {
			return nil, fmt.Errorf("no request to %s succeeded: %v", c.Name, done.Failures)
		}
		r.Compare(c.Name, w.name, float64(done.Operations)/seconds, harness.PerSecond)
		if rejected, failed := done.Failed(); rejected+failed > 0 {
			r.Note("In the row %q on %s, %d requests were rejected and %d failed otherwise.", w.name, c.Name, rejected, failed)
		}
		if due := done.Operations * w.watchers; events < due*9/10 {
			r.Note("On %s, the watchers fell behind, and got %d%% of the events per second.", c.Name, 100*events/due)
		}
	}
	if idle, _ := after.Since(before); idle < 0.02 {
		r.Note("The machine had no CPU left during the row %q, so its rates may be too low.", w.name)
	}
	return cores, nil
}

// coresDuring waits for a period, and returns the part of a core that each member of each cluster has used in it.
func coresDuring(ctx context.Context, all []*harness.Cluster, period time.Duration) ([][]float64, error) {
	cores := make([][]float64, len(all))
	err := harness.Together(ctx, len(all), func(ctx context.Context, i int) error {
		began := time.Now()
		before, errBefore := all[i].Usages()
		errPause := harness.Pause(ctx, period)
		after, errAfter := all[i].Usages()
		for m := range all[i].Members {
			cores[i] = append(cores[i], (after[m].CPU-before[m].CPU).Seconds()/time.Since(began).Seconds())
		}
		return cmp.Or(errPause, errBefore, errAfter)
	})
	return cores, err
}
