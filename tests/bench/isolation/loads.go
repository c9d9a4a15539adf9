package isolation

import (
	"context"
	"fmt"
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
)

// load is a kind of neighbour.
type load struct {
	// data is stored before the load starts.
	data dataset
	// clients is the number of connections that run gets. It is called for each, and returns when ctx ends.
	clients int
	run     func(ctx context.Context, c *harness.Cluster, conn *grpc.ClientConn, client int, t *harness.Tally)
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
	if d.keys == 0 {
		return nil
	}
	_, err := harness.Fill(ctx, c.Pool, d.keys, func(i int) []byte { return numberedKey(d.prefix, i) }, d.valueBytes, harness.Value)
	return err
}

// bulkWriters overwrite batches of keys in turn. No two clients share a key.
func bulkWriters(name string, clients int) load {
	return load{clients: clients, run: func(ctx context.Context, _ *harness.Cluster, conn *grpc.ClientConn, client int, t *harness.Tally) {
		var batches []batch
		for i := client; i < max(bulkBatches, clients); i += clients {
			batches = append(batches, newBatch(numberedKeys("/"+name+"/", i*putsPerTxn, (i+1)*putsPerTxn), valueBytes))
		}
		for i := 0; call(ctx, t, conn, pb.KV_Txn_FullMethodName, batches[i%len(batches)].request(), &reply{}); i++ {
			t.Add(harness.Counts{Operations: 1, Bytes: putsPerTxn * valueBytes})
		}
	}}
}

// compactor compacts up to the revision at which it last ran, as kube-apiserver does.
func compactor(every time.Duration) load {
	return load{clients: 1, run: func(ctx context.Context, _ *harness.Cluster, conn *grpc.ClientConn, _ int, t *harness.Tally) {
		kv := pb.NewKVClient(conn)
		for previous := int64(0); harness.Pause(ctx, every) == nil; {
			now := reply{header: &pb.ResponseHeader{}}
			if !call(ctx, t, conn, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("/compact")}, &now) || now.header.Revision == previous {
				continue
			}
			if previous > 0 {
				// A retry would fail for good if the first attempt took effect.
				if _, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: previous}); err != nil {
					t.Fail(ctx, err)
				} else {
					t.Add(harness.Counts{Operations: 1})
				}
			}
			previous = now.header.Revision
		}
	}}
}

// listers read a dataset again and again, in pages if limit is not 0. An operation is one response.
func listers(d dataset, clients, limit int) load {
	return load{data: d, clients: clients, run: func(ctx context.Context, _ *harness.Cluster, conn *grpc.ClientConn, _ int, t *harness.Tally) {
		end := []byte(clientv3.GetPrefixRangeEnd(d.prefix))
		for from := 0; ; {
			var r reply
			if !call(ctx, t, conn, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: numberedKey(d.prefix, from), RangeEnd: end, Limit: int64(limit)}, &r) {
				return
			}
			t.Add(harness.Counts{Operations: 1, Bytes: r.bytes})
			if from += limit; from >= d.keys {
				from = 0
			}
		}
	}}
}
