package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// namespaces is the number of namespaces that keys are spread over; ranges end at namespaces.
const namespaces = 1000

const keyPrefix = "/registry/pods/"

// keyOf is the i-th key: neighbours in i are in different namespaces.
func keyOf(i int) []byte {
	return fmt.Appendf(make([]byte, 0, 40), keyPrefix+"ns-%04d/pod-%09d", i%namespaces, i)
}

func namespacePrefix(n int) []byte { return fmt.Appendf(nil, keyPrefix+"ns-%04d/", n) }

// prefixEnd is the end of the span of all keys.
func prefixEnd() []byte {
	end := []byte(keyPrefix)
	end[len(end)-1]++
	return end
}

// values are random bytes, so that no server gains from compression, made before the clock runs.
type values [][]byte

func newValues(size int) values {
	const distinct = 1024
	random := rand.NewChaCha8([32]byte{1})
	v := make(values, distinct)
	for i := range v {
		v[i] = make([]byte, size)
		_, _ = random.Read(v[i]) // never fails
	}
	return v
}

func (v values) of(i int) []byte { return v[i%len(v)] }

// pool is the connections of the load, to all members in turn, shared by all clients.
type pool []*grpc.ClientConn

// kv returns the service on the connection of client i.
func (p pool) kv(i int) pb.KVClient { return pb.NewKVClient(p[i%len(p)]) }

// operation is one request, or one sequence of requests, of a client; i counts the operations of the whole load.
type operation func(ctx context.Context, kv pb.KVClient, i int) error

// measured is the outcome of a load.
type measured struct {
	latencies harness.Latencies
	elapsed   time.Duration
}

// closedLoop has clients do total operations, each its next when the last is answered, until ctx or limit ends it.
// The first error ends it.
func closedLoop(ctx context.Context, p pool, clients, total int, limit time.Duration, op operation) (*measured, error) {
	var next atomic.Int64
	begin := time.Now()
	perClient := make([][]time.Duration, clients)
	err := harness.Together(ctx, clients, func(ctx context.Context, c int) error {
		kv := p.kv(c)
		for {
			i, start := int(next.Add(1)-1), time.Now()
			if i >= total || start.Sub(begin) > limit || ctx.Err() != nil {
				return nil
			}
			if err := op(ctx, kv, i); err != nil {
				return fmt.Errorf("operation %d: %w", i, err)
			}
			perClient[c] = append(perClient[c], time.Since(start))
		}
	})
	if err != nil {
		return nil, err
	}
	m := &measured{elapsed: time.Since(begin), latencies: harness.Sorted(slices.Concat(perClient...))}
	if len(m.latencies) == 0 {
		return nil, fmt.Errorf("no operation within %s", limit)
	}
	return m, nil
}

// openLoop starts operations at a fixed rate per second until stop is closed, with at most clients under way. A
// latency counts from when the operation was due, so that a stall shows in all that wait.
func openLoop(ctx context.Context, p pool, clients, rate int, stop <-chan struct{}, op operation) (*measured, error) {
	var next atomic.Int64
	var samples harness.Samples
	begin := time.Now()
	err := harness.Together(ctx, clients, func(ctx context.Context, c int) error {
		for {
			i := next.Add(1) - 1
			due := begin.Add(time.Duration(i) * time.Second / time.Duration(rate))
			select {
			case <-time.After(time.Until(due)):
			case <-stop:
				return nil
			case <-ctx.Done():
				return nil
			}
			if err := op(ctx, p.kv(c), int(i)); err != nil {
				return fmt.Errorf("operation %d: %w", i, err)
			}
			samples.Add(time.Since(due))
		}
	})
	return &measured{elapsed: time.Since(begin), latencies: samples.Take()}, err
}
