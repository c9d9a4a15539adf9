package kube

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// Of a hundred writes, these go to pods, Event objects and nodes. The rest renew node leases.
const podWrites, eventWrites, nodeWrites = 30, 25, 2

// A pod's replacement takes six writes: the old pod is updated and deleted, and the new one is
// created and updated three times.
const replacementWrites, deletingWrite = 6, 1

// kube-apiserver gets a pod from the store before it marks it for deletion, deletes it or binds it to
// a node. Other updates are based on its cache.
const bindingWrite = 3

// errWrongResult marks an answer that no correct server gives. It ends the run.
var errWrongResult = errors.New("wrong result")

// replacement is a pod that is being replaced, and the number of writes done.
type replacement struct {
	pod    *record
	writes int
}

// writer does the writes of the workload. Its methods are safe for concurrent use.
type writer struct {
	objects *population
	checker *checker
	// The idle pods wait for their replacement in turn, so writes reach the whole store.
	idle, nodes, leases chan *record
	replacing           chan replacement
	events              atomic.Int64
	eventLease          sharedLease
	// revision is that of a recent write.
	revision atomic.Int64
}

func newWriter(objects *population, c *checker, o *options) *writer {
	random := rand.New(rand.NewPCG(o.Seed, 0))
	w := &writer{
		objects: objects, checker: c, eventLease: sharedLease{ttl: o.EventTTL},
		idle: queue(objects.pods, random), nodes: queue(objects.nodes, random), leases: queue(objects.leases, random),
		replacing: make(chan replacement, min(o.Clients, len(objects.pods))),
	}
	for range cap(w.replacing) {
		w.replacing <- replacement{pod: <-w.idle}
	}
	return w
}

// call is one scheduled write. buffer is scratch space for its value.
type call struct {
	conn   grpc.ClientConnInterface
	due    time.Time
	buffer []byte
}

// write does the i-th write of the mix.
func (w *writer) write(ctx context.Context, c call, i int) error {
	from := w.leases
	switch n := i * 37 % 100; { // the stride interleaves the kinds
	case n < podWrites:
		return w.writePod(ctx, c)
	case n < podWrites+eventWrites:
		lease, err := w.eventLease.get(ctx, c.conn)
		if err != nil {
			return err
		}
		return w.set(ctx, c, &record{kind: eventKind, index: int(w.events.Add(1))}, false, lease)
	case n < podWrites+eventWrites+nodeWrites:
		from = w.nodes
	}
	r := <-from
	defer func() { from <- r }()
	return w.set(ctx, c, r, false, 0)
}

func (w *writer) writePod(ctx context.Context, c call) error {
	r := <-w.replacing
	defer func() { w.replacing <- r }()
	if r.writes <= deletingWrite || r.writes == bindingWrite {
		if err := w.get(ctx, c, r.pod); err != nil {
			return err
		}
	}
	if err := w.set(ctx, c, r.pod, r.writes == deletingWrite, 0); err != nil {
		return err
	}
	if r.writes == deletingWrite {
		r.pod.generation++
	}
	if r.writes++; r.writes == replacementWrites {
		w.idle <- r.pod
		r = replacement{pod: <-w.idle}
	}
	return nil
}

// get reads an object, and checks that it is the version last written.
func (w *writer) get(ctx context.Context, c call, r *record) error {
	key := w.objects.key(r)
	resp, err := pb.NewKVClient(c.conn).Range(ctx, &pb.RangeRequest{Key: key})
	if err != nil {
		return err
	}
	if got := firstVersion(resp); got != r.stored && !r.ambiguous {
		return fmt.Errorf("%w: a get of %s returns %v, not %v", errWrongResult, key, got, r.stored)
	}
	return nil
}

// set writes or deletes an object if it is unchanged, and reads it otherwise, as kube-apiserver does.
func (w *writer) set(ctx context.Context, c call, r *record, remove bool, lease int64) error {
	key := w.objects.key(r)
	for !remove || r.stored.revision != 0 {
		var value []byte
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
		if !remove {
			value = w.objects.value(c.buffer, r)
			op = put(key, value, lease)
		}
		resp, err := pb.NewKVClient(c.conn).Txn(ctx, &pb.TxnRequest{
			Compare: []*pb.Compare{unchanged(key, r.stored.revision)}, Success: []*pb.RequestOp{op}, Failure: []*pb.RequestOp{harness.GetOp(key)},
		})
		if err != nil {
			r.ambiguous = true
			w.checker.failed(key)
			return err
		}
		if resp.Succeeded {
			ch := change{before: r.stored}
			if !remove {
				ch.after = version{resp.Header.Revision, checksum(value)}
			}
			r.stored, r.ambiguous = ch.after, false
			w.checker.acknowledged(key, resp.Header.Revision, ch, c.due)
			w.revision.Store(resp.Header.Revision)
			return nil
		}
		if !r.ambiguous {
			return fmt.Errorf("%w: %s is not at revision %d", errWrongResult, key, r.stored.revision)
		}
		r.stored, r.ambiguous = found(resp), false
	}
	return nil
}

func unchanged(key []byte, revision int64) *pb.Compare {
	return &pb.Compare{Key: key, Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}
}

func put(key, value []byte, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value, Lease: lease}}}
}

// found returns the version that a failed transaction has read.
func found(resp *pb.TxnResponse) version {
	return firstVersion(resp.Responses[0].GetResponseRange())
}

// firstVersion returns the zero version if the key does not exist.
func firstVersion(resp *pb.RangeResponse) version {
	if kvs := resp.GetKvs(); len(kvs) > 0 {
		return versionOf(kvs[0])
	}
	return version{}
}

// sharedLease hands out the lease of Event objects. Like kube-apiserver, it reuses one for a
// thousand objects or a twentieth of their lifetime.
type sharedLease struct {
	ttl time.Duration

	mu    sync.Mutex
	id    int64
	uses  int
	until time.Time
}

func (s *sharedLease) get(ctx context.Context, conn grpc.ClientConnInterface) (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now, reuse := time.Now(), min(s.ttl/20, time.Minute); s.uses == 1000 || now.After(s.until) {
		resp, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64((s.ttl + reuse).Seconds())})
		if err != nil {
			return 0, fmt.Errorf("grant a lease: %w", err)
		}
		s.id, s.uses, s.until = resp.ID, 0, now.Add(reuse)
	}
	s.uses++
	return s.id, nil
}
