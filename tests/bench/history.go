package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// historyWork lists all live keys of a store whose history is not compacted.
type historyWork struct {
	name string
	// Each of keys is put versions times. Then the first dead ones are deleted.
	keys, versions, dead int
}

// historyWorks each get a store of their own.
var historyWorks = []historyWork{
	{name: "list", keys: 5000, versions: 1},
	{name: "list-versions", keys: 5000, versions: 60},
	{name: "list-deleted", keys: 300_100, versions: 1, dead: 300_000},
}

const (
	// historyWriters is the number of clients that write the history.
	historyWriters = 8
	// historyListTime is how long one client lists, after a warm-up of a quarter of that.
	historyListTime = 4 * time.Second
)

// historyKey is key i in key order.
func historyKey(i int) []byte { return fmt.Appendf(nil, keyPrefix+"ns-0000/pod-%09d", i) }

// inBatches runs op for each of the first n keys, in transactions of largeBatch operations.
func (b *bench) inBatches(ctx context.Context, p pool, n int, op func(i int) *pb.RequestOp) error {
	if n == 0 {
		return nil
	}
	_, err := closedLoop(ctx, p, historyWriters, (n+largeBatch-1)/largeBatch, b.TotalLimit, func(ctx context.Context, kv pb.KVClient, batch int) error {
		txn := &pb.TxnRequest{}
		for i := batch * largeBatch; i < min(n, (batch+1)*largeBatch); i++ {
			txn.Success = append(txn.Success, op(i))
		}
		_, err := kv.Txn(ctx, txn)
		return err
	})
	return err
}

func (b *bench) writeHistory(ctx context.Context, p pool, w historyWork) error {
	for version := range w.versions {
		err := b.inBatches(ctx, p, w.keys, func(i int) *pb.RequestOp {
			return harness.PutOp(historyKey(i), b.values.of(i*w.versions+version))
		})
		if err != nil {
			return err
		}
	}
	return b.inBatches(ctx, p, w.dead, func(i int) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: historyKey(i)}}}
	})
}

func (b *bench) runHistory(ctx context.Context, s *server, w historyWork) error {
	b.current.work = w.name
	p := s.pool
	if err := b.writeHistory(ctx, p, w); err != nil {
		return err
	}
	list := func(limit time.Duration) (*measured, error) {
		return closedLoop(ctx, p, 1, b.Ops, limit, func(ctx context.Context, kv pb.KVClient, _ int) error {
			r, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte(keyPrefix), RangeEnd: prefixEnd()})
			if err == nil && len(r.Kvs) != w.keys-w.dead {
				err = fmt.Errorf("%d keys instead of %d", len(r.Kvs), w.keys-w.dead)
			}
			return err
		})
	}
	limit := min(historyListTime, b.WorkLimit)
	if _, err := list(limit / 4); err != nil {
		return err
	}
	r, err := b.measure(s, func() (*measured, error) { return list(limit) })
	if err == nil {
		b.add(r)
	}
	return err
}

// measureHistories runs the wanted historyWorks.
func (b *bench) measureHistories(ctx context.Context, t target) error {
	for _, w := range historyWorks {
		if !b.wants(w.name) {
			continue
		}
		w.keys, w.dead = w.keys*b.HistoryPercent/100, w.dead*b.HistoryPercent/100
		err := b.onFresh(ctx, t, func(ctx context.Context, s *server) error { return b.runHistory(ctx, s, w) })
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return nil
}
