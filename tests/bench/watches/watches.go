// Package watches measures how fast events reach their watchers.
package watches

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	keysPerPrefix = 5
	valueBytes    = 2048
	writers       = 256
	// streams are shared by the watchers.
	streams = 200
	// eventLimit bounds the wait for the events of a delivery.
	eventLimit = 2 * time.Minute
)

// delivery sends the events of a number of revisions to watchers.
type delivery struct {
	name                string
	watchers, revisions int
	previous            bool
	// live watchers are created before the revisions are written, and the others afterwards.
	live bool
	// narrow watchers have a prefix each, and the others watch all keys. Their revisions must be whole passes over
	// the keys, so that all get the same number of events.
	narrow bool
}

// keyspace is a number of keys, of which keysPerPrefix share each prefix.
type keyspace int

func (k keyspace) prefixes() int { return int(k) / keysPerPrefix }

// history is the number of revisions that a store has before the first delivery.
func (k keyspace) history() int { return 3 * int(k) }

// prefix returns that of the ith key.
func (k keyspace) prefix(i int) []byte {
	i %= k.prefixes()
	return fmt.Appendf(harness.Namespace(i), "app-%d/", i/harness.Namespaces)
}

func (k keyspace) key(i int) []byte { return fmt.Appendf(k.prefix(i), "pod-%05d", i) }

// deliveries has the live one last, because it changes the history.
func (k keyspace) deliveries() []delivery {
	return []delivery{
		{name: "One replays", watchers: 1, revisions: k.history(), previous: true},
		{name: "Many resume", watchers: k.prefixes(), revisions: k.history(), narrow: true},
		{name: "Fifty follow", watchers: 50, revisions: int(k) / 5, previous: true, live: true},
	}
}

// requests returns the watchers of a delivery for a store at a revision, and the number of events that each gets.
func (k keyspace) requests(d delivery, revision int64) (requests []*pb.WatchCreateRequest, each int) {
	for i := range d.watchers {
		r := &pb.WatchCreateRequest{Key: []byte(harness.FirstKey), RangeEnd: []byte(harness.EndKey), PrevKv: d.previous}
		if d.narrow {
			r.Key, r.RangeEnd = k.prefix(i), append(k.prefix(i), 0xff)
		}
		if !d.live {
			r.StartRevision = revision + 1 - int64(d.revisions)
		}
		requests = append(requests, r)
	}
	if d.narrow {
		return requests, d.revisions / d.watchers
	}
	return requests, d.revisions
}

// write overwrites n keys, each in a revision of its own.
func (k keyspace) write(ctx context.Context, c *harness.Cluster, n int) error {
	const stride = 7919 // a prime, so all keys take turns, and not in their order
	return harness.Each(ctx, writers, n, func(ctx context.Context, client, i int) error {
		return harness.Put(ctx, c.Pool.Conn(client), k.key(i*stride%int(k)), valueBytes)
	})
}

// deliver does a delivery once, and returns the number of its events.
func (k keyspace) deliver(ctx context.Context, c *harness.Cluster, d delivery) (int, error) {
	revision, err := harness.Revision(ctx, c.Pool[0])
	if err != nil {
		return 0, err
	}
	requests, each := k.requests(d, revision)
	w := startWatchers(ctx, c.Pool, streams, requests, each)
	defer w.close()
	if d.live {
		if err := k.write(ctx, c, d.revisions); err != nil {
			return 0, err
		}
	}
	return each * d.watchers, w.wait(eventLimit)
}

// Deliveries runs single members with Sizes.Keys keys at once. In its turn, each repeats a delivery for at least Sizes.Time.
func Deliveries(ctx context.Context, r *harness.Run) error {
	spec := harness.Spec{Members: 1, Conns: 8}
	proxied := spec.Named("Through a proxy")
	proxied.Proxied = true
	return measure(ctx, r, append(spec.Rivals(), proxied))
}

// ThroughProxies is Deliveries with each system behind its own proxy.
func ThroughProxies(ctx context.Context, r *harness.Run) error {
	return measure(ctx, r, harness.Spec{Members: 1, Conns: 8, Proxied: true}.Rivals())
}

// measure gives some clusters their turns at each delivery.
func measure(ctx context.Context, r *harness.Run, specs []harness.Spec) error {
	k := keyspace(r.Keys)
	return r.AtOnce(ctx, specs, func(all []*harness.Cluster) error {
		for _, c := range all {
			if _, err := harness.Fill(ctx, c.Pool, r.Keys, k.key, valueBytes, harness.Value); err != nil {
				return err
			}
			if err := k.write(ctx, c, k.history()); err != nil {
				return err
			}
		}
		for _, d := range k.deliveries() {
			if r.Skips(d.name) {
				continue
			}
			// Round 0 is not kept, because the storage engines are still busy with the fill.
			for round := range r.Rounds + 1 {
				for _, c := range all {
					m, err := c.Measure(func() (harness.Measured, error) { return k.repeat(ctx, c, d, r.Time) })
					if err != nil {
						return fmt.Errorf("%s: %w", d.name, err)
					}
					if round > 0 {
						r.Compare(c.Name, d.name+": events", m.Rate(), harness.PerSecond)
						r.Compare(c.Name, d.name+": CPU per event", m.Micros(), harness.Micros)
					}
				}
			}
		}
		return nil
	})
}

// repeat repeats a delivery for a time. An operation is one event at one watcher.
func (k keyspace) repeat(ctx context.Context, c *harness.Cluster, d delivery, length time.Duration) (harness.Measured, error) {
	var events int
	m, err := harness.Saturate(ctx, c.Pool, 1, length, func(ctx context.Context, _ *grpc.ClientConn) (err error) {
		events, err = k.deliver(ctx, c, d)
		return err
	})
	m.Operations *= events
	return m, err
}
