package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// fillPuts is the most that etcd takes in one transaction.
const fillPuts = 128

// measureMemory has a new follower load a store and then follow the delete of all its keys, once
// for each size.
func measureMemory(ctx context.Context, o *options, record func(result)) error {
	if err := measureStore(ctx, o, "small", o.SmallKeys, record); err != nil {
		return err
	}
	return measureStore(ctx, o, "large", o.LargeKeys, record)
}

// measureStore records the load and the delete of one store.
func measureStore(ctx context.Context, o *options, size string, keys int, record func(result)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := startSource(ctx, o, 1)
	if err != nil {
		return err
	}
	defer s.Stop()
	kv := pb.NewKVClient(s.Conns[0])
	if err := fill(ctx, kv, keys, func(key int) *pb.RequestOp { return harness.PutOp(keyAt(key), randomValue()) }); err != nil {
		return err
	}
	f, err := startFollower(ctx, o, "--memory-limit-bytes", fmt.Sprint(o.MemoryLimitBytes))
	if err != nil {
		return err
	}
	defer f.Stop()
	all := &pb.RangeRequest{Key: keyAt(0), RangeEnd: keyAt(keys), CountOnly: true, Serializable: true}
	step := func(work string, left int, do func() error) error {
		r, err := f.peakDuring(work+"-"+size, keys, do)
		if err != nil {
			return fmt.Errorf("%s of %d keys: %w", work, keys, err)
		}
		counted, err := pb.NewKVClient(f.Conns[0]).Range(ctx, all)
		if err != nil {
			return err
		}
		if counted.Count != int64(left) {
			return fmt.Errorf("the follower has %d keys after the %s, and the source %d", counted.Count, work, left)
		}
		record(r)
		return nil
	}
	if err := step("load", keys, func() error { return f.load(ctx, s) }); err != nil {
		return err
	}
	return step("delete", 0, func() error {
		// etcd may take longer than its request timeout, and then deletes all the same.
		if _, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: all.Key, RangeEnd: all.RangeEnd}); err != nil {
			fmt.Println("the source's delete:", err)
		}
		if err := s.Await(ctx, s.Members...); err != nil {
			return err
		}
		return f.catchUp(ctx, s)
	})
}

// fill writes put(0) to put(keys-1) in full transactions.
func fill(ctx context.Context, kv pb.KVClient, keys int, put func(key int) *pb.RequestOp) error {
	return harness.Each(ctx, 8, (keys+fillPuts-1)/fillPuts, func(ctx context.Context, _, i int) error {
		txn := &pb.TxnRequest{}
		for key := i * fillPuts; key < min((i+1)*fillPuts, keys); key++ {
			txn.Success = append(txn.Success, put(key))
		}
		_, err := kv.Txn(ctx, txn)
		return err
	})
}

// peakDuring measures the follower while do runs.
func (f *follower) peakDuring(work string, keys int, do func() error) (result, error) {
	for _, m := range f.Members {
		if err := m.ResetPeak(); err != nil {
			return result{}, err
		}
	}
	begin := time.Now()
	cpu, err := cpuOf(f.Cluster, do)
	if err != nil {
		return result{}, err
	}
	r := newResult(work, "follower", keys, time.Since(begin), cpu)
	usages, err := f.Usages()
	for _, u := range usages {
		r.PeakMiB = max(r.PeakMiB, float64(u.PeakBytes)/(1<<20))
	}
	return r, err
}
