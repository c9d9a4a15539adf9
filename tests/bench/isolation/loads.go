package main

import (
	"context"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	valueBytes      = 4096
	smallValueBytes = 256
	putsPerTxn      = 100
	// bulkBatches bounds the keys of a bulk load, to 100 MB.
	bulkBatches = 256
	pageKeys    = 500
	listPrefix  = "/list/"

	smallPuts = "puts"
	allLoads  = "all"
)

// load is a kind of neighbour.
type load struct {
	name string
	// data is stored before the load starts.
	data dataset
	// clients is the number of connections that run gets. It is called for each, and returns when ctx ends.
	clients int
	run     func(ctx context.Context, c *harness.Cluster, conn *grpc.ClientConn, client int, t *tally)
	// once is set if the load repeats a long step, of which a part says nothing about the rate. It does one step.
	once func(ctx context.Context, c *harness.Cluster, t *tally)
}

// scenario is a set of loads, of which the first is the one that the tables show.
type scenario struct {
	name  string
	loads []load
}

func scenarios(o *options) []scenario {
	listed := dataset{listPrefix, int(o.ListBytes / valueBytes), valueBytes}
	bulk, bulk2, compact := bulkWriters("bulk", o.Writers), bulkWriters("bulk2", 2), compactor(o.CompactEvery)
	list, pages := listers("list", listed, o.Listers, 0), listers("pages", listed, o.Pagers, pageKeys)
	storm := reconnectStorm(o.Watchers, o.WatchConns)
	return []scenario{
		{"alone", nil},
		{"bulk", []load{bulk, compact}},
		{"bulk2", []load{bulk2, compact}},
		{"list", []load{list}},
		{"pages", []load{pages}},
		{"storm", []load{storm}},
		{smallPuts, []load{putters(o.Putters)}},
		{allLoads, []load{bulk, bulk2, list, pages, storm, compact}},
	}
}

func numberedKey(prefix string, i int) []byte { return fmt.Appendf(nil, "%s%08d", prefix, i) }

func numberedKeys(prefix string, from, to int) (keys [][]byte) {
	for i := from; i < to; i++ {
		keys = append(keys, numberedKey(prefix, i))
	}
	return keys
}

// dataset is a prefix with numbered keys.
type dataset struct {
	prefix           string
	keys, valueBytes int
}

func (d dataset) fill(ctx context.Context, c *harness.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	var t tally
	err := harness.Each(ctx, len(c.Conns), (d.keys+putsPerTxn-1)/putsPerTxn, func(ctx context.Context, client, i int) error {
		keys := numberedKeys(d.prefix, i*putsPerTxn, min(d.keys, (i+1)*putsPerTxn))
		t.call(ctx, c.Conns[client], pb.KV_Txn_FullMethodName, newBatch(keys, d.valueBytes).request(), &reply{})
		return ctx.Err()
	})
	if err != nil {
		return fmt.Errorf("fill %s (failures: %v): %w", d.prefix, t.take().Failures, err)
	}
	return nil
}

// bulkWriters overwrite batches of keys in turn. No two clients share a key.
func bulkWriters(name string, clients int) load {
	return load{name: name, clients: clients, run: func(ctx context.Context, _ *harness.Cluster, conn *grpc.ClientConn, client int, t *tally) {
		var batches []batch
		for i := client; i < max(bulkBatches, clients); i += clients {
			batches = append(batches, newBatch(numberedKeys("/"+name+"/", i*putsPerTxn, (i+1)*putsPerTxn), valueBytes))
		}
		for i := 0; t.call(ctx, conn, pb.KV_Txn_FullMethodName, batches[i%len(batches)].request(), &reply{}); i++ {
			t.add(counts{Operations: 1, Bytes: putsPerTxn * valueBytes})
		}
	}}
}

// compactor compacts up to the revision at which it last ran, as kube-apiserver does.
func compactor(every time.Duration) load {
	return load{name: "compact", clients: 1, run: func(ctx context.Context, _ *harness.Cluster, conn *grpc.ClientConn, _ int, t *tally) {
		kv := pb.NewKVClient(conn)
		for previous := int64(0); harness.Pause(ctx, every) == nil; {
			now := reply{header: &pb.ResponseHeader{}}
			if !t.call(ctx, conn, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("/compact")}, &now) || now.header.Revision == previous {
				continue
			}
			if previous > 0 {
				// A retry would fail for good if the first attempt took effect.
				if _, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: previous}); err != nil {
					t.fail(ctx, err)
				} else {
					t.add(counts{Operations: 1})
				}
			}
			previous = now.header.Revision
		}
	}}
}

// listers read a dataset again and again, in pages if limit is not 0. An operation is one response.
func listers(name string, d dataset, clients, limit int) load {
	return load{name: name, data: d, clients: clients, run: func(ctx context.Context, _ *harness.Cluster, conn *grpc.ClientConn, _ int, t *tally) {
		end := []byte(clientv3.GetPrefixRangeEnd(d.prefix))
		for from := 0; ; {
			var r reply
			if !t.call(ctx, conn, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: numberedKey(d.prefix, from), RangeEnd: end, Limit: int64(limit)}, &r) {
				return
			}
			t.add(counts{Operations: 1, Bytes: r.bytes})
			if from += limit; from >= d.keys {
				from = 0
			}
		}
	}}
}

// putters put small values to random keys.
func putters(clients int) load {
	return load{name: smallPuts, clients: clients, run: func(ctx context.Context, _ *harness.Cluster, conn *grpc.ClientConn, _ int, t *tally) {
		for t.call(ctx, conn, pb.KV_Put_FullMethodName, &pb.PutRequest{Key: numberedKey("/puts/", mathrand.IntN(20_000)), Value: randomValue(smallValueBytes)}, &reply{}) {
			t.add(counts{Operations: 1, Bytes: smallValueBytes})
		}
	}}
}
