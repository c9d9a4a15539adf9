package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	prefix, prefixEnd = "/registry/pods/", "/registry/pods0"
	keys              = 1000
	// The keys are written fills times, so that the servers have touched their memory.
	fills      = 12
	valueBytes = 4096
	// eventLimit bounds the wait for the events of a turn.
	eventLimit = 10 * time.Second
)

// epoch is the origin of the times in values.
var epoch = time.Now()

// rival is a cluster with a watcher on each member.
type rival struct {
	*harness.Cluster
	name               string
	cancel             context.CancelFunc
	gets, puts, events harness.Samples
	// next numbers the updates. delivered counts the events of all watchers.
	next, delivered atomic.Int64
}

// start starts three members, fills them, and watches on each.
func (o options) start(ctx context.Context, name string, etcd bool) (*rival, error) {
	// The first of the daily scrubs would fall into the measurement.
	system, opt := "hawser", processes.Options{Dir: o.dir, Flags: append([]string{"--scrub-interval", "0"}, o.flags...)}
	if etcd {
		system, opt.Flags = "etcd", o.flags
	}
	var err error
	if opt.Binary, err = harness.Binary(system, name); err != nil {
		return nil, err
	}
	r := &rival{name: filepath.Base(name)}
	if r.Cluster, err = harness.Start(ctx, opt); err != nil {
		return nil, err
	}
	ctx, r.cancel = context.WithCancel(ctx)
	err = harness.Each(ctx, 16, keys*fills, func(ctx context.Context, _, i int) error {
		_, err := pb.NewKVClient(r.Conns[0]).Put(ctx, &pb.PutRequest{Key: key(i), Value: value()})
		return err
	})
	for _, conn := range r.Conns {
		err = errors.Join(err, r.watch(ctx, pb.NewWatchClient(conn)))
	}
	if err != nil {
		r.stop()
		return nil, err
	}
	return r, nil
}

func (r *rival) stop() {
	r.cancel()
	r.Stop()
}

func key(i int) []byte { return fmt.Appendf(nil, "%sdefault/pod-%04d", prefix, i%keys) }

// value begins with the time, and does not compress.
func value() []byte {
	v := make([]byte, valueBytes)
	rand.Read(v)
	binary.BigEndian.PutUint64(v, uint64(time.Since(epoch)))
	return v
}

// watch starts a watcher like an API server's, which runs until ctx ends.
func (r *rival) watch(ctx context.Context, client pb.WatchClient) error {
	stream, err := client.Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(prefixEnd), PrevKv: true, ProgressNotify: true}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err
	}
	if _, err := stream.Recv(); err != nil {
		return err
	}
	go func() {
		for {
			resp, err := stream.Recv()
			if err != nil {
				return // load misses the events
			}
			for _, e := range resp.Events {
				r.events.Add(time.Since(epoch) - time.Duration(binary.BigEndian.Uint64(e.Kv.Value)))
			}
			r.delivered.Add(int64(len(resp.Events)))
		}
	}()
	return nil
}

// load updates keys at a rate, through all members in turn, and returns how many once every watcher has all their events.
func (r *rival) load(ctx context.Context, rate int, d time.Duration) (updates int, err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	span, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	before := r.next.Load()
	harness.AtRate(span, rate, func(int, time.Time) {
		if err := r.update(ctx, int(r.next.Add(1))); err != nil {
			fail(err)
		}
	})
	wanted := r.next.Load() * int64(len(r.Conns))
	for limit := time.Now().Add(eventLimit); r.delivered.Load() != wanted && harness.Pause(ctx, time.Millisecond) == nil; {
		if time.Now().After(limit) {
			fail(fmt.Errorf("the watchers have %d of %d events", r.delivered.Load(), wanted))
		}
	}
	return int(r.next.Load() - before), context.Cause(ctx)
}

// update gets a key, and puts it if it has not changed.
func (r *rival) update(ctx context.Context, i int) error {
	kv, began := pb.NewKVClient(r.Conns[i%len(r.Conns)]), time.Now()
	got, err := kv.Range(ctx, &pb.RangeRequest{Key: key(i)})
	if err != nil {
		return err
	}
	if len(got.Kvs) != 1 {
		return fmt.Errorf("%s is missing", key(i))
	}
	r.gets.Add(time.Since(began))
	began = time.Now()
	put, err := kv.Txn(ctx, harness.GuardedPut(key(i), value(), got.Kvs[0].ModRevision))
	if err != nil {
		return err
	}
	if !put.Succeeded {
		return fmt.Errorf("%s has changed since its get", key(i))
	}
	r.puts.Add(time.Since(began))
	return nil
}
