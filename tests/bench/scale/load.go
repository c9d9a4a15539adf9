package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	// stampBytes of each steady value hold the time at which its put was due.
	stampBytes = 8
	// liveKeys is the number of keys in a group that the steady load writes and lists.
	liveKeys = 50
)

// noise is the source of all values, so that none can be compressed.
var noise = sync.OnceValue(func() []byte {
	b := make([]byte, 64<<20)
	rand.Read(b)
	return b
})

func randomValue(size int) []byte {
	at := mathrand.IntN(len(noise()) - size)
	return noise()[at : at+size]
}

// The keyspace is made of groups. Each has its bulk keys, then its live keys.
func groupPrefix(group int) string { return fmt.Sprintf("/data/%04d/", group) }
func livePrefix(group int) string  { return groupPrefix(group) + "live/" }

// series is the latencies and errors of one kind of request.
type series struct {
	mu      sync.Mutex
	results []result
}

type result struct {
	ended   time.Time
	latency time.Duration
	err     error
}

// samples are the results of one phase. The latencies are those of successes, in order.
type samples struct {
	latencies harness.Latencies
	errors    int
	first     error
}

func (s *series) record(latency time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.results = append(s.results, result{time.Now(), latency, err})
}

// take removes and returns the requests that had ended by a time.
func (s *series) take(until time.Time) (part samples) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; len(s.results) > 0 && !s.results[0].ended.After(until); s.results = s.results[1:] {
		if r := s.results[0]; r.err == nil {
			part.latencies = append(part.latencies, r.latency)
		} else if part.errors++; part.first == nil {
			part.first = fmt.Errorf("%s: %w", r.ended.UTC().Format("15:04:05.000Z"), r.err)
		}
	}
	slices.Sort(part.latencies)
	return part
}

// p99 is in milliseconds.
func (s samples) p99() float64 { return s.latencies.Millis(0.99) }

// steadyLoad sends requests on a schedule, whether or not earlier ones have been answered.
// Latency counts from the time at which a request was due.
type steadyLoad struct {
	clients       []*clientv3.Client
	groups, value int

	puts, lists, events series
	// acknowledged counts puts and delivered their events, over the whole run.
	acknowledged, delivered atomic.Int64

	sending context.Context
	stop    context.CancelFunc
	senders sync.WaitGroup
}

func newSteadyLoad(ctx context.Context, clients []*clientv3.Client, groups, value int) *steadyLoad {
	l := &steadyLoad{clients: clients, groups: groups, value: value}
	l.sending, l.stop = context.WithCancel(ctx)
	return l
}

// end stops sending and waits for the requests in flight.
func (l *steadyLoad) end() {
	l.stop()
	l.senders.Wait()
}

func (l *steadyLoad) send(rate int, into *series, request func(context.Context, *clientv3.Client, time.Time) error) {
	l.senders.Go(func() {
		harness.AtRate(l.sending, rate, func(i int, due time.Time) {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(l.sending), callDeadline)
			defer cancel()
			err := request(ctx, l.clients[i%len(l.clients)], due)
			into.record(time.Since(due), err)
		})
	})
}

func (l *steadyLoad) startPuts(rate int) {
	l.send(rate, &l.puts, func(ctx context.Context, client *clientv3.Client, due time.Time) error {
		value := append(binary.BigEndian.AppendUint64(nil, uint64(due.Sub(began))), randomValue(l.value-stampBytes)...)
		_, err := client.Put(ctx, fmt.Sprint(livePrefix(mathrand.IntN(l.groups)), mathrand.IntN(liveKeys)), string(value))
		if err == nil {
			l.acknowledged.Add(1)
		}
		return err
	})
}

// fill writes every live key once.
func (l *steadyLoad) fill(ctx context.Context) error {
	for group := range l.groups {
		var puts []clientv3.Op
		for key := range liveKeys {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(livePrefix(group), key), string(randomValue(min(l.value, 16<<10)))))
		}
		if _, err := l.clients[0].Txn(ctx).Then(puts...).Commit(); err != nil {
			return fmt.Errorf("writing the live keys: %w", err)
		}
	}
	return nil
}

func (l *steadyLoad) startLists(rate int) {
	l.send(rate, &l.lists, func(ctx context.Context, client *clientv3.Client, _ time.Time) error {
		resp, err := client.Get(ctx, livePrefix(mathrand.IntN(l.groups)), clientv3.WithPrefix())
		if err == nil && len(resp.Kvs) != liveKeys {
			err = fmt.Errorf("listed %d keys of %d", len(resp.Kvs), liveKeys)
		}
		return err
	})
}

// startWatches watches the live keys of each group until ctx ends.
func (l *steadyLoad) startWatches(ctx context.Context) error {
	for group := range l.groups {
		responses := l.clients[group%len(l.clients)].Watch(ctx, livePrefix(group), clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		if created := <-responses; !created.Created {
			return errors.Join(errors.New("a watch was not created"), created.Err())
		}
		go func() {
			last := int64(0)
			for resp := range responses {
				for _, e := range resp.Events {
					var err error
					if e.Kv.ModRevision <= last {
						err = fmt.Errorf("event at revision %d after %d", e.Kv.ModRevision, last)
					}
					last = e.Kv.ModRevision
					l.delivered.Add(1)
					l.events.record(time.Since(began)-time.Duration(binary.BigEndian.Uint64(e.Kv.Value)), err)
				}
			}
			if ctx.Err() == nil {
				l.events.record(0, errors.New("a watch ended"))
			}
		}()
	}
	return nil
}
