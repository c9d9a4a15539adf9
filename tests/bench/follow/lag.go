package main

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	probeKey   = "/bench/probe"
	probeEvery = 50 * time.Millisecond
)

// lagDuring keeps putting a key into the source through probe while load runs. It returns the times
// from the source's acknowledgement of each put until a watcher had it, for all nodes of the follower.
func lagDuring(ctx context.Context, o *options, s *source, f *follower, probe pb.KVClient, load func() error) (harness.Latencies, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*o.Duration+waitLimit)
	defer cancel()
	from, err := s.revision(ctx)
	if err != nil {
		return nil, err
	}
	loading, loaded := context.WithCancel(ctx)
	defer loaded()
	acknowledged, arrived := map[int64]time.Time{}, make([]map[int64]time.Time, len(f.Conns))
	tasks := []func(context.Context) error{
		func(context.Context) error {
			defer loaded()
			return load()
		},
		func(ctx context.Context) error {
			for request := (&pb.PutRequest{Key: []byte(probeKey)}); request.Value == nil; {
				if harness.Pause(loading, probeEvery) != nil {
					request.Value = []byte("last")
				}
				put, err := probe.Put(ctx, request)
				if err != nil {
					return err
				}
				acknowledged[put.Header.Revision] = time.Now()
			}
			return nil
		},
	}
	for node, conn := range f.Conns {
		arrived[node] = map[int64]time.Time{}
		tasks = append(tasks, func(ctx context.Context) error {
			request := &pb.WatchCreateRequest{Key: []byte(probeKey), StartRevision: from + 1}
			return watch(ctx, pb.NewWatchClient(conn), request, func(kv *mvccpb.KeyValue) bool {
				arrived[node][kv.ModRevision] = time.Now()
				return len(kv.Value) == 0
			})
		})
	}
	if err := harness.Together(ctx, len(tasks), func(ctx context.Context, i int) error { return tasks[i](ctx) }); err != nil {
		return nil, err
	}
	var lags []time.Duration
	for _, onNode := range arrived {
		for revision, at := range onNode {
			lags = append(lags, max(0, at.Sub(acknowledged[revision])))
		}
	}
	return harness.Sorted(lags), nil
}
