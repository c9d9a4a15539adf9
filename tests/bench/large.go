package main

import (
	"bytes"
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// Works of their own stores, once a run.
const (
	largeName   = "large"
	compactName = "compact"
	splitName   = "split"
)

func workNames() []string {
	var names []string
	for _, w := range works {
		names = append(names, w.name)
	}
	for _, w := range historyWorks {
		names = append(names, w.name)
	}
	for _, d := range deliveries {
		names = append(names, d.name)
	}
	return append(names, stoppedName, stoppedBesideName, randomName, objectsName, largeName, compactName, splitName)
}

// largeBatch is the puts of one transaction that fills a store. All are in one namespace, so in one range.
const largeBatch = 100

// fill stores the first n keys of keyOf in transactions of batch puts, each within one namespace.
// stored is told the header of each key's transaction.
func (b *bench) fill(ctx context.Context, s *server, n, batch int, value func(key int) []byte, stored func(key int, header *pb.ResponseHeader)) (*result, error) {
	const clients = 16
	batches := (n + namespaces*batch - 1) / (namespaces * batch)
	r, err := b.measure(s, func() (*measured, error) {
		return closedLoop(ctx, s.pool, clients, batches*namespaces, b.TotalLimit, func(ctx context.Context, kv pb.KVClient, i int) error {
			txn := &pb.TxnRequest{}
			first := i/namespaces*batch*namespaces + i%namespaces
			for key := first; key < n && len(txn.Success) < batch; key += namespaces {
				txn.Success = append(txn.Success, harness.PutOp(keyOf(key), value(key)))
			}
			answer, err := kv.Txn(ctx, txn)
			for j := 0; err == nil && j < len(txn.Success); j++ {
				stored(first+j*namespaces, answer.Header)
			}
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("fill: %w", err)
	}
	r.scale(float64(n) / r.Operations)
	return r, nil
}

// runLarge fills a store, then starts the server again on it, and measures what a store of that size costs.
func (b *bench) runLarge(ctx context.Context, s *server) error {
	b.current.work = largeName
	r, err := b.fill(ctx, s, b.LargeKeys, largeBatch, b.values.of, func(int, *pb.ResponseHeader) {})
	if err != nil {
		return err
	}
	filled, err := s.Usages()
	if err != nil {
		return err
	}
	r.Extra = map[string]float64{"resident MiB when filled": float64(filled.Sum().ResidentBytes) / (1 << 20)}
	s.Members[0].Kill()
	if r.Extra["seconds from start to first answer, after a kill"], err = s.restart(ctx); err != nil {
		return err
	}
	if err := s.Members[0].Terminate(ctx); err != nil {
		return err
	}
	if r.Extra["seconds from start to first answer, after a stop"], err = s.restart(ctx); err != nil {
		return err
	}
	if err := b.countAll(ctx, s.pool, r); err != nil {
		return err
	}
	if err := b.listAll(ctx, s.pool, r); err != nil {
		return err
	}
	listed, err := s.Usages()
	if err != nil {
		return err
	}
	r.Extra["resident MiB after start and list"] = float64(listed.Sum().ResidentBytes) / (1 << 20)
	b.add(r)
	return nil
}

// countAll measures count_only over everything.
func (b *bench) countAll(ctx context.Context, p pool, r *result) error {
	m, err := closedLoop(ctx, p, 1, 50, b.WorkLimit/4, func(ctx context.Context, kv pb.KVClient, _ int) error {
		answer, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte(keyPrefix), RangeEnd: prefixEnd(), CountOnly: true})
		if err == nil && answer.Count != int64(b.LargeKeys) {
			err = fmt.Errorf("count %d instead of %d", answer.Count, b.LargeKeys)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("count: %w", err)
	}
	r.Extra["count_only p50 ms"] = m.latencies.Millis(0.5)
	return nil
}

// listAll reads everything at one revision, page by page, as the API server of Kubernetes does, until the limit of a work.
func (b *bench) listAll(ctx context.Context, p pool, r *result) error {
	const pageRows = 500
	begin, rows := time.Now(), 0
	request := &pb.RangeRequest{Key: []byte(keyPrefix), RangeEnd: prefixEnd(), Limit: pageRows}
	for time.Since(begin) < b.WorkLimit/4 {
		page, err := p.kv(0).Range(ctx, request)
		if err != nil {
			return fmt.Errorf("list: %w", err)
		}
		rows += len(page.Kvs)
		if left := b.LargeKeys - (rows - len(page.Kvs)); page.Count != int64(left) {
			return fmt.Errorf("list: count %d instead of %d", page.Count, left)
		}
		if !page.More {
			break
		}
		request.Key = append(bytes.Clone(page.Kvs[len(page.Kvs)-1].Key), 0)
		request.Revision = page.Header.Revision
	}
	r.Extra["listed rows/s"] = float64(rows) / time.Since(begin).Seconds()
	r.Extra["listed rows"] = float64(rows)
	return nil
}
