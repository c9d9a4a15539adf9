package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// work is one row of the table: a load that every target gets.
type work struct {
	name string
	// about is what the table calls it.
	about string
	run   func(ctx context.Context, b *bench, s *server, p pool) (*result, error)
}

// works are run in this order on one server that starts empty; what put stored is what the others use.
var works = []work{
	{"put", "put of new keys", putWork},
	{"put1", "put, one client", putAgainWork(1)},
	{"put8", "put, 8 clients", putAgainWork(8)},
	{"put64", "put, 64 clients", putAgainWork(64)},
	{"get", "get", getWork(0, false)},
	{"get1", "get, one client", getWork(1, false)},
	{"get8", "get, 8 clients", getWork(8, false)},
	{"get64", "get, 64 clients", getWork(64, false)},
	{"sget", "serializable get", getWork(0, true)},
	{"cas", "get, then txn on its revision", casWork},
	{"watch", "events of puts to watchers", watchWork},
	{"ycsb-a", "YCSB a: half reads, half updates", mixWork(50, getPicked, putPicked)},
	{"ycsb-b", "YCSB b: 95% reads, 5% updates", mixWork(95, getPicked, putPicked)},
	{"ycsb-e", "YCSB e: 95% ranges of one row, 5% inserts", mixWork(95, rangeFromPicked, insert)},
	{"txn2", "transaction of two puts, half the keyspace apart", distantPutsWork},
	{serialName, "put, with the CPU of serial stages", serialWork},
	{"grant", "lease grant", leaseWork(false)},
	{"grant-put", "lease grant, then a put with it", leaseWork(true)},
}

func putWork(ctx context.Context, b *bench, s *server, p pool) (*result, error) {
	return b.measure(s, func() (*measured, error) {
		// Without the limit of a work: the others need every key.
		return closedLoop(ctx, p, b.Clients, b.Keys, b.TotalLimit, func(ctx context.Context, kv pb.KVClient, i int) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: keyOf(i), Value: b.values.of(i)})
			return err
		})
	})
}

// fewOps is the number of operations of so many clients: about as long for few as for many.
func (b *bench) fewOps(clients int) int { return min(b.Ops/2, b.OneOps*clients) }

// putAgainWork puts keys that are there already.
func putAgainWork(clients int) func(context.Context, *bench, *server, pool) (*result, error) {
	return func(ctx context.Context, b *bench, s *server, p pool) (*result, error) {
		return b.measure(s, func() (*measured, error) {
			return closedLoop(ctx, p, clients, b.fewOps(clients), b.WorkLimit, func(ctx context.Context, kv pb.KVClient, i int) error {
				_, err := kv.Put(ctx, &pb.PutRequest{Key: keyOf(rand.IntN(b.Keys)), Value: b.values.of(i)})
				return err
			})
		})
	}
}

// getWork gets one key at a time; with 0 clients it has as many as -clients says.
func getWork(clients int, serializable bool) func(context.Context, *bench, *server, pool) (*result, error) {
	return func(ctx context.Context, b *bench, s *server, p pool) (*result, error) {
		clients, ops := clients, b.fewOps(clients)
		if clients == 0 {
			clients, ops = b.Clients, b.Ops
		}
		return b.measure(s, func() (*measured, error) {
			return closedLoop(ctx, p, clients, ops, b.WorkLimit, func(ctx context.Context, kv pb.KVClient, _ int) error {
				return getKey(ctx, kv, keyOf(rand.IntN(b.Keys)), serializable)
			})
		})
	}
}

func getKey(ctx context.Context, kv pb.KVClient, key []byte, serializable bool) error {
	r, err := kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: serializable})
	if err == nil && len(r.Kvs) != 1 {
		err = fmt.Errorf("%d keys instead of one", len(r.Kvs))
	}
	return err
}

func casWork(ctx context.Context, b *bench, s *server, p pool) (*result, error) {
	var failed atomic.Int64
	r, err := b.measure(s, func() (*measured, error) {
		return closedLoop(ctx, p, b.Clients, b.Ops/2, b.WorkLimit, func(ctx context.Context, kv pb.KVClient, i int) error {
			key := keyOf(rand.IntN(b.Keys))
			got, err := kv.Range(ctx, &pb.RangeRequest{Key: key})
			if err != nil {
				return err
			}
			if len(got.Kvs) != 1 {
				return fmt.Errorf("%d keys instead of one", len(got.Kvs))
			}
			answer, err := kv.Txn(ctx, harness.GuardedPut(key, b.values.of(i), got.Kvs[0].ModRevision))
			if err == nil && !answer.Succeeded {
				failed.Add(1)
			}
			return err
		})
	})
	if err == nil {
		r.Extra = map[string]float64{"lost races": float64(failed.Load())}
	}
	return r, err
}

// distantPutsWork saturates a server with transactions that cross ranges, if it has several.
func distantPutsWork(ctx context.Context, b *bench, s *server, p pool) (*result, error) {
	return b.measure(s, func() (*measured, error) {
		return closedLoop(ctx, p, b.Clients, b.Ops/2, b.WorkLimit, b.putDistant)
	})
}

// putDistant puts two random keys, half the keyspace apart, in one transaction.
func (b *bench) putDistant(ctx context.Context, kv pb.KVClient, i int) error {
	key := rand.IntN(b.Keys)
	_, err := kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{
		harness.PutOp(keyOf(key), b.values.of(i)), harness.PutOp(keyOf(key+namespaces/2), b.values.of(i+1)),
	}})
	return err
}

// leaseWork saturates a server with grants of leases that outlive the run.
func leaseWork(withPut bool) func(context.Context, *bench, *server, pool) (*result, error) {
	return func(ctx context.Context, b *bench, s *server, p pool) (*result, error) {
		return b.measure(s, func() (*measured, error) {
			return closedLoop(ctx, p, b.Clients, b.Ops/2, b.WorkLimit, func(ctx context.Context, kv pb.KVClient, i int) error {
				lease, err := pb.NewLeaseClient(p[i%len(p)]).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(b.TotalLimit.Seconds())})
				if err == nil && withPut {
					_, err = kv.Put(ctx, &pb.PutRequest{Key: keyOf(rand.IntN(b.Keys)), Value: b.values.of(i), Lease: lease.ID})
				}
				return err
			})
		})
	}
}
