// Package scaling measures what more members gain. It makes the members the bottleneck, by capping each one's CPU or link,
// so that one machine can show that. Its sections begin with one range of Sizes.Keys keys, load each cluster for
// Sizes.Time, and measure the last Sizes.Period.
package scaling

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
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

// layouts returns three members of etcd, and Hawser's clusters of the given sizes. Their timers suit slow members.
func layouts(spec harness.Spec, sizes ...int) []harness.Spec {
	spec.Flags = []string{"--heartbeat-interval", "300", "--election-timeout", "3000"}
	spec.HawserFlags = []string{"--replicas", "3"}
	specs := []harness.Spec{spec.Named(harness.Etcd)}
	for _, spec.Members = range sizes {
		specs = append(specs, spec.Named(fmt.Sprint(spec.Members, " members")))
	}
	return specs
}

// cpuShare is the part of a core that a rationed member has.
const cpuShare = 0.09

var smallPuts = work{name: "Puts of 256 B", request: put, valueBytes: 256}

// CappedCPU gives each member 9% of a core.
func CappedCPU(ctx context.Context, r *harness.Run) error {
	spec := harness.Spec{Launcher: func(binary string) (string, error) {
		dir, err := os.MkdirTemp(r.Dir, "launcher-")
		if err != nil {
			return "", err
		}
		return Launcher(dir, binary, cpuShare)
	}}
	works := []work{
		smallPuts,
		{name: "Guarded updates of 2 KB, with three watchers", request: update, valueBytes: 2048, watchers: 3},
		{name: "Transactions of two small puts", request: putTwo, valueBytes: 256},
		{name: "Gets", request: get, valueBytes: 256},
	}
	return eachWork(ctx, r, layouts(spec, 3, 9), works, func(all []*harness.Cluster, w work) error {
		return saturateRationed(ctx, r, all, w)
	})
}

// saturateRationed is saturate while each member has cpuShare.
func saturateRationed(ctx context.Context, r *harness.Run, all []*harness.Cluster, w work) error {
	const clients = 64
	var members []*processes.Member
	for _, c := range all {
		members = append(members, c.Members...)
	}
	var rationing sync.WaitGroup
	defer rationing.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	rationing.Go(func() { cancel(Ration(ctx, cpuShare, members)) })
	return saturate(ctx, r, all, w, clients)
}

// RelativeRate is the figure of LargeBesideTiny.
const RelativeRate = "Puts with a large store, relative to a tiny one"

// LargeBesideTiny compares the puts of CappedCPU on two clusters of nine members, one of which also holds Sizes.MB.
func LargeBesideTiny(ctx context.Context, r *harness.Run) error {
	// The members get their quota after the fill, so that its copies do not crawl.
	spec := layouts(harness.Spec{Launcher: func(binary string) (string, error) { return Launcher(r.Dir, binary, 1) }}, 9)[1]
	return eachWork(ctx, r, []harness.Spec{spec.Named("large"), spec.Named("tiny")}, []work{smallPuts}, func(all []*harness.Cluster, w work) error {
		if err := fillAndRest(ctx, all[0], r.MB); err != nil {
			return err
		}
		if err := restartWithQuota(ctx, r.Dir, r.Hawser, cpuShare, all...); err != nil {
			return err
		}
		if err := saturateRationed(ctx, r, all, w); err != nil {
			return err
		}
		large, _ := r.Values("large", w.name)
		tiny, _ := r.Values("tiny", w.name)
		r.Compare(harness.Hawser, RelativeRate, 100*harness.Median(large)/harness.Median(tiny), "% of the puts"+harness.PerSecond)
		return nil
	})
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
		return saturate(ctx, r, all, w, clients)
	}
	specs := layouts(harness.Spec{Isolated: true}, 3, 6, 12)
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
				for _, c := range all {
					if _, err := harness.Fill(ctx, c.Pool, r.Keys, harness.Key, w.valueBytes, harness.Value); err != nil {
						return fmt.Errorf("%s: %w", c.Name, err)
					}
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

// load has the outcomes of the clients of one cluster, and the events of its watchers.
type load struct{ requests, events harness.Tally }

// start starts the watchers, and a number of clients for each member. They run until ctx ends.
func (l *load) start(ctx context.Context, tasks *sync.WaitGroup, c *harness.Cluster, w work, keys, clients int) error {
	revision, err := harness.Revision(ctx, c.Pool[0])
	if err != nil {
		return err
	}
	for i := range w.watchers {
		tasks.Go(func() {
			got := func(events int) { l.events.Add(harness.Counts{Operations: events}) }
			l.requests.Fail(ctx, harness.WatchAll(ctx, c.Pool[i*len(c.Pool)/w.watchers], revision, got))
		})
	}
	for client := range clients * len(c.Pool) {
		tasks.Go(func() {
			for ctx.Err() == nil {
				call, cancel := context.WithTimeout(ctx, requestLimit)
				counts, err := w.request(call, c.Pool.Conn(client), keys, w.valueBytes)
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
func saturate(ctx context.Context, r *harness.Run, all []*harness.Cluster, w work, clients int) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	loads := make([]load, len(all))
	for i, c := range all {
		if err := loads[i].start(ctx, &tasks, c, w, r.Keys, clients); err != nil {
			return err
		}
	}
	if err := harness.Pause(ctx, r.Time-r.Period); err != nil {
		return err
	}
	for i, c := range all {
		loads[i].events.Take()
		if failed := loads[i].requests.Take().Failures; len(failed) > 0 {
			harness.Say("%s, before the measurement: %v", c.Name, failed)
		}
	}
	began := time.Now()
	before, errBefore := harness.ReadTicks()
	errPause := harness.Pause(ctx, r.Period)
	after, errAfter := harness.ReadTicks()
	if err := cmp.Or(errPause, errBefore, errAfter); err != nil {
		return err
	}
	seconds := time.Since(began).Seconds()
	for i, c := range all {
		done, events := loads[i].requests.Take(), loads[i].events.Take().Operations
		if done.Operations == 0 {
			return fmt.Errorf("no request to %s succeeded: %v", c.Name, done.Failures)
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
	return nil
}
