package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// watchWork measures how fast the events of puts reach all watchers of the whole prefix: an operation is one event at
// one watcher. Latencies are those of the puts.
func watchWork(ctx context.Context, b *bench, s *server, p pool) (*result, error) {
	all := []*pb.WatchCreateRequest{{Key: []byte(keyPrefix), RangeEnd: prefixEnd()}}
	w := startWatchers(ctx, p, len(p), slices.Repeat(all, b.Watchers), b.WatchPuts)
	defer w.close()
	r, err := b.measure(s, func() (*measured, error) {
		begin := time.Now()
		m, err := closedLoop(ctx, p, b.Clients, b.WatchPuts, b.TotalLimit, func(ctx context.Context, kv pb.KVClient, i int) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: keyOf(i * 7 % b.Keys), Value: b.values.of(i)})
			return err
		})
		if err != nil {
			return nil, err
		}
		err = w.wait(b.WorkLimit)
		m.elapsed = time.Since(begin)
		return m, err
	})
	if err != nil {
		return nil, err
	}
	r.scale(float64(b.Watchers)) // each put is an event at each watcher
	return r, nil
}

// delivery is a work that sends the events of a number of revisions to watchers. An operation is one event at one
// watcher, and a latency is the time for all of them. The targets run at once and take turns.
type delivery struct {
	name                string
	watchers, revisions int
	previous            bool
	// live watchers are created before the revisions are written, and the others afterwards.
	live bool
	// narrow watchers have a prefix each, and the others watch all keys. Their revisions must be whole passes over
	// the keys, and the longest history, so that all get the same number of events.
	narrow bool
}

var deliveries = []delivery{
	{name: "replay", watchers: 1, revisions: 30_000, previous: true},
	{name: "resume", watchers: 200, revisions: 500},
	{name: "prefixes", watchers: watchedPrefixes, revisions: 30_000, narrow: true},
	{name: "live", watchers: 50, revisions: 2000, previous: true, live: true},
}

const (
	watchedPrefixes   = 2 * namespaces
	watchedKeys       = 5 * watchedPrefixes
	watchedValueBytes = 2048
)

// watchedPrefix is the prefix of key i.
func watchedPrefix(i int) []byte {
	return fmt.Appendf(namespacePrefix(i%namespaces), "app-%d/", i%watchedPrefixes/namespaces)
}

func watchedKey(i int) []byte { return fmt.Appendf(watchedPrefix(i), "pod-%05d", i) }

// requests returns the watchers for a store at a revision, and the number of events that each gets.
func (d delivery) requests(revision int64) (requests []*pb.WatchCreateRequest, each int) {
	for i := range d.watchers {
		r := &pb.WatchCreateRequest{Key: []byte(keyPrefix), RangeEnd: prefixEnd(), PrevKv: d.previous}
		if d.narrow {
			r.Key, r.RangeEnd = watchedPrefix(i), append(watchedPrefix(i), 0xff)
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

// watchedServer has all of watchedKey, so every put has a previous value.
type watchedServer struct {
	*server
	bench  *bench
	values values
	puts   int
}

// startWatched starts a target, and stores the keys and a number of revisions. The caller stops it.
func (b *bench) startWatched(ctx context.Context, t target, revisions int) (*watchedServer, error) {
	started, err := b.start(ctx, t)
	if err != nil {
		return nil, err
	}
	s := &watchedServer{server: started, bench: b, values: newValues(watchedValueBytes)}
	err = b.inBatches(ctx, s.pool, watchedKeys, func(i int) *pb.RequestOp { return harness.PutOp(watchedKey(i), s.values.of(i)) })
	if err == nil {
		_, err = s.write(ctx, revisions)
	}
	if err != nil {
		s.Stop()
		return nil, fmt.Errorf("filling %s: %w", t.name, err)
	}
	return s, nil
}

// write overwrites n keys, each in a revision of its own.
func (s *watchedServer) write(ctx context.Context, n int) (*measured, error) {
	const stride = 7919 // a prime, so all keys take turns, and not in their order
	first := s.puts
	s.puts += n
	return closedLoop(ctx, s.pool, s.bench.Clients, n, s.bench.TotalLimit, func(ctx context.Context, kv pb.KVClient, i int) error {
		_, err := kv.Put(ctx, &pb.PutRequest{Key: watchedKey((first + i) * stride % watchedKeys), Value: s.values.of(first + i)})
		return err
	})
}

// deliver does a delivery once, and returns the number of its events.
func (s *watchedServer) deliver(ctx context.Context, d delivery) (int, error) {
	now, err := s.pool.kv(0).Range(ctx, &pb.RangeRequest{Key: watchedKey(0), KeysOnly: true})
	if err != nil {
		return 0, err
	}
	requests, each := d.requests(now.Header.Revision)
	w := startWatchers(ctx, s.pool, s.bench.WatchStreams, requests, each)
	defer w.close()
	if d.live {
		if _, err := s.write(ctx, d.revisions); err != nil {
			return 0, err
		}
	}
	return each * d.watchers, w.wait(s.bench.WorkLimit)
}

// turn repeats a delivery for at least a given time. profiles is as for measureInto.
func (s *watchedServer) turn(ctx context.Context, d delivery, length time.Duration, profiles string) (*result, error) {
	var events int
	r, err := s.bench.measureInto(profiles, s.server, func() (*measured, error) {
		return closedLoop(ctx, s.pool, 1, maxTurnPuts, length, func(ctx context.Context, _ pb.KVClient, _ int) (err error) {
			events, err = s.deliver(ctx, d)
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("%s on %s: %w", d.name, s.target.name, errors.Join(err, s.Ended()))
	}
	r.scale(float64(events))
	return r, nil
}

// runDeliveries runs the wanted deliveries. Round 0 is not kept: the storage engines are still busy with the fill.
func (b *bench) runDeliveries(ctx context.Context) error {
	wanted := slices.DeleteFunc(slices.Clone(deliveries), func(d delivery) bool { return !b.wants(d.name) })
	if len(wanted) == 0 {
		return nil
	}
	longest := slices.MaxFunc(wanted, func(x, y delivery) int { return x.revisions - y.revisions })
	var all []*watchedServer
	for _, t := range b.targets {
		s, err := b.startWatched(ctx, t, longest.revisions)
		if err != nil {
			return err
		}
		defer s.Stop()
		all = append(all, s)
	}
	for _, d := range wanted {
		d.previous = d.previous || b.WatchPrevious
		for round := range b.Rounds + 1 {
			for _, s := range all {
				b.current = progress{work: d.name, target: s.target.name, round: round}
				r, err := s.turn(ctx, d, turnLength, "")
				if err != nil {
					return err
				}
				if round > 0 {
					b.add(r)
				}
			}
			slices.Reverse(all)
		}
		// A profile has a fixed length, so it gets a turn of its own.
		for _, s := range all {
			if b.Profiles == "" || s.target.ranges == 0 {
				continue
			}
			b.current = progress{work: d.name, target: s.target.name, round: 1}
			if _, err := s.turn(ctx, d, b.ProfileTime, b.Profiles); err != nil {
				return err
			}
		}
	}
	return nil
}
