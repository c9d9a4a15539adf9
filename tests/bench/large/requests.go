package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// points gets random keys, and then overwrites others with the values that they have.
func (s *store) points(ctx context.Context) (string, error) {
	const requests = 20_000
	cpuOf := func(request func(n int) error) (time.Duration, error) {
		_, cpu, err := s.timed(func() error {
			return harness.Each(ctx, loadClients, requests, func(context.Context, int, int) error { return request(rand.IntN(s.keys)) })
		})
		return cpu / requests, err
	}
	get, err := cpuOf(func(n int) error {
		_, err := s.getOne(ctx, &pb.RangeRequest{Key: keyOf(n)}, 1)
		return err
	})
	if err != nil {
		return "", err
	}
	put, err := cpuOf(func(n int) error {
		_, err := s.kv.Put(ctx, &pb.PutRequest{Key: keyOf(n), Value: valueOf(n)})
		return err
	})
	return fmt.Sprintf("CPU of a get %v; of a put %v", get, put), err
}

// getOne wants one loaded key and a count.
func (s *store) getOne(ctx context.Context, r *pb.RangeRequest, count int64) (*mvccpb.KeyValue, error) {
	got, err := s.kv.Range(ctx, r, grpc.WaitForReady(true))
	if err != nil {
		return nil, err
	}
	if len(got.Kvs) != 1 || !isLoaded(got.Kvs[0], s.keys) || got.Count != count {
		return nil, fmt.Errorf("got %v, want one loaded key of %d", got, count)
	}
	return got.Kvs[0], nil
}

// oneOfAll runs a request over all keys with a limit of 1.
func (s *store) oneOfAll(ctx context.Context, r *pb.RangeRequest, count int64) (string, error) {
	r.Key = []byte(dataPrefix)
	r.RangeEnd = []byte(dataEnd)
	r.Limit = 1
	kv, err := s.getOne(ctx, r, count)
	return fmt.Sprintf("`%s`, of %d keys", kv.GetKey(), count), err
}

func (s *store) firstKey(ctx context.Context) (string, error) {
	return s.oneOfAll(ctx, &pb.RangeRequest{}, int64(s.keys))
}

func (s *store) lastKey(ctx context.Context) (string, error) {
	return s.oneOfAll(ctx, &pb.RangeRequest{SortOrder: pb.RangeRequest_DESCEND}, int64(s.keys))
}

func (s *store) newestKey(ctx context.Context) (string, error) {
	return s.oneOfAll(ctx, &pb.RangeRequest{SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_MOD}, int64(s.keys))
}

func (s *store) oldPage(ctx context.Context) (string, error) {
	return s.oneOfAll(ctx, &pb.RangeRequest{Revision: s.old.revision}, s.old.keys)
}

func (s *store) hashKV(ctx context.Context) (string, error) {
	_, err := pb.NewMaintenanceClient(s.cluster.Conns[0]).HashKV(ctx, &pb.HashKVRequest{})
	return "", err
}

// snapshot receives a snapshot and discards it.
func (s *store) snapshot(ctx context.Context) (string, error) {
	stream, err := pb.NewMaintenanceClient(s.cluster.Conns[0]).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return "", err
	}
	for size := 0; ; {
		chunk, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return fmt.Sprintf("%d MB", size/1e6), nil
		}
		if err != nil {
			return "", err
		}
		size += len(chunk.Blob)
	}
}

func (s *store) deletePrefix(ctx context.Context) (string, error) {
	response, err := s.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(dataPrefix + "0"), RangeEnd: []byte(dataPrefix + "1")})
	return fmt.Sprintf("%d keys", response.GetDeleted()), err
}

// compact compacts at the revision of a new put, so that the preceding deletes are removed.
func (s *store) compact(ctx context.Context) (string, error) {
	put, err := s.kv.Put(ctx, &pb.PutRequest{Key: []byte("/compact")})
	if err != nil {
		return "", err
	}
	_, err = s.kv.Compact(ctx, &pb.CompactionRequest{Revision: put.Header.Revision, Physical: true})
	return "", err
}
