package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"text/tabwriter"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// The work "objects" puts a Kubernetes-sized load on a store that is larger than the caches.
const (
	objectsName = "objects"

	objectsFill   = "obj-fill"
	objectsPut    = "obj-put"
	objectsUpdate = "obj-update"
	objectsGet    = "obj-get"
	objectsList   = "obj-list"

	objectPageRows = 500
	objectTxnBytes = 128 << 10
	// Reads take this part of the time of a write phase.
	readTimeDivisor = 3
)

type objectOptions struct {
	StoreMB, ObjectBytes, ObjectClients int
	ObjectTime, CompactEvery            time.Duration
}

func (o *objectOptions) register(flags *flag.FlagSet) {
	flags.IntVar(&o.StoreMB, "store-mb", 1000, "megabytes of values that the work objects stores first")
	flags.IntVar(&o.ObjectBytes, "object-bytes", 4096, "size of its values, half of which is random")
	flags.IntVar(&o.ObjectClients, "object-clients", 64, "its clients at a time")
	flags.DurationVar(&o.ObjectTime, "object-time", 90*time.Second, "time of its puts, and of its guarded updates; gets and lists take a third")
	flags.DurationVar(&o.CompactEvery, "compact-every", 0, "time between compactions during its writes; none if 0")
}

func (o *objectOptions) check() error {
	if o.ObjectBytes < 16 || o.ObjectClients < 1 || o.keys() < 1 || o.ObjectTime <= 0 || o.CompactEvery < 0 {
		return errors.New("-object-bytes must be at least 16 and fit -store-mb, -object-clients and -object-time must be positive, and -compact-every not negative")
	}
	return nil
}

func (o *objectOptions) keys() int { return o.StoreMB * 1e6 / o.ObjectBytes }

// objects is the client's side of the store.
type objects struct {
	*bench
	server *server
	pool   pool
	// text is the compressible half of every value. made counts the values, which all differ.
	text []byte
	made atomic.Uint64
	// revisions has the last known revision of each key, as an API server's cache would.
	revisions []atomic.Int64
	newest    atomic.Int64
}

func (o *objects) value() []byte {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], o.made.Add(1))
	v := make([]byte, o.ObjectBytes)
	_, _ = rand.NewChaCha8(seed).Read(v[copy(v, o.text):]) // never fails
	return v
}

func (o *objects) wrote(key int, header *pb.ResponseHeader) {
	o.revisions[key].Store(header.Revision)
	o.newest.Store(header.Revision)
}

func (b *bench) runObjects(ctx context.Context, s *server) error {
	p := s.pool
	o := &objects{bench: b, server: s, pool: p, revisions: make([]atomic.Int64, b.keys())}
	o.text = bytes.Repeat([]byte(`{"name":"app","ready":true},`), b.ObjectBytes)[:b.ObjectBytes/2]
	b.current.work = objectsFill
	batch := min(max(objectTxnBytes/o.ObjectBytes, 1), largeBatch)
	filled, err := b.fill(ctx, s, len(o.revisions), batch, func(int) []byte { return o.value() }, o.wrote)
	if err != nil {
		return err
	}
	b.add(filled)
	if err := o.writes(ctx); err != nil {
		return err
	}
	readTime := b.ObjectTime / readTimeDivisor
	err = o.phase(ctx, objectsGet, b.ObjectClients, readTime, func(ctx context.Context, kv pb.KVClient, _ int) error {
		return getKey(ctx, kv, keyOf(rand.IntN(len(o.revisions))), false)
	})
	if err != nil {
		return err
	}
	if err := o.phase(ctx, objectsList, 1, readTime, o.pager()); err != nil || b.Members > 1 {
		return err
	}
	s.Members[0].Kill()
	seconds, err := s.restart(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("%s answers %.2f s after a kill and a start\n", s.target.name, seconds)
	return nil
}

// phase repeats an operation for some time.
func (o *objects) phase(ctx context.Context, name string, clients int, limit time.Duration, op operation) error {
	o.current.work = name
	r, err := o.measure(o.server, func() (*measured, error) { return closedLoop(ctx, o.pool, clients, math.MaxInt32, limit, op) })
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	o.add(r)
	return nil
}

// writes runs the puts and the guarded updates, with compactions beside them.
func (o *objects) writes(ctx context.Context) error {
	stop, compacted := make(chan struct{}), make(chan error, 1)
	go func() { compacted <- o.compact(ctx, stop) }()
	err := o.phase(ctx, objectsPut, o.ObjectClients, o.ObjectTime, o.put)
	if err == nil {
		err = o.phase(ctx, objectsUpdate, o.ObjectClients, o.ObjectTime, o.update)
	}
	close(stop)
	return errors.Join(err, <-compacted)
}

// compact compacts at the newest revision after half an interval, and then after each interval.
func (o *objects) compact(ctx context.Context, stop <-chan struct{}) error {
	if o.CompactEvery == 0 {
		return nil
	}
	var last int64
	for wait := o.CompactEvery / 2; ; wait = o.CompactEvery {
		select {
		case <-stop:
			return nil
		case <-time.After(wait):
		}
		if rev := o.newest.Load(); rev > last {
			if _, err := o.pool.kv(0).Compact(ctx, &pb.CompactionRequest{Revision: rev}); err != nil {
				return fmt.Errorf("compact at %d: %w", rev, err)
			}
			last = rev
		}
	}
}

func (o *objects) put(ctx context.Context, kv pb.KVClient, _ int) error {
	key := rand.IntN(len(o.revisions))
	answer, err := kv.Put(ctx, &pb.PutRequest{Key: keyOf(key), Value: o.value()})
	if err == nil {
		o.wrote(key, answer.Header)
	}
	return err
}

// update puts a key if it has the known revision, and otherwise learns that and tries again.
func (o *objects) update(ctx context.Context, kv pb.KVClient, _ int) error {
	key := rand.IntN(len(o.revisions))
	txn := harness.GuardedPut(keyOf(key), o.value(), o.revisions[key].Load())
	for {
		answer, err := kv.Txn(ctx, txn)
		if err != nil {
			return err
		}
		if answer.Succeeded {
			o.wrote(key, answer.Header)
			return nil
		}
		kvs := answer.Responses[0].GetResponseRange().GetKvs()
		if len(kvs) != 1 {
			return fmt.Errorf("%d keys instead of one", len(kvs))
		}
		txn.Compare[0].TargetUnion = &pb.Compare_ModRevision{ModRevision: kvs[0].ModRevision}
	}
}

// pager returns an operation for one client that reads the next page of a list of all keys.
func (o *objects) pager() operation {
	var request *pb.RangeRequest
	var left int
	return func(ctx context.Context, kv pb.KVClient, _ int) error {
		if left == 0 {
			request, left = &pb.RangeRequest{Key: []byte(keyPrefix), RangeEnd: prefixEnd(), Limit: objectPageRows}, len(o.revisions)
		}
		page, err := kv.Range(ctx, request)
		if err != nil {
			return err
		}
		if page.Count != int64(left) || len(page.Kvs) != min(left, objectPageRows) {
			return fmt.Errorf("a page of %d keys with count %d, where %d keys are left", len(page.Kvs), page.Count, left)
		}
		left -= len(page.Kvs)
		request.Key = append(bytes.Clone(page.Kvs[len(page.Kvs)-1].Key), 0)
		if request.Revision == 0 {
			request.Revision = page.Header.Revision
		}
		return nil
	}
}

// reportObjects prints the medians of the rounds, with their ratios to the first target.
func (b *bench) reportObjects(w io.Writer) {
	compaction := "no compaction"
	if b.CompactEvery > 0 {
		compaction = "a compaction every " + b.CompactEvery.String()
	}
	fmt.Fprintf(w, "\n%d MB of %d-byte values, %d member(s), %d clients, %s. A list operation is a page of %d keys.\n",
		b.StoreMB, b.ObjectBytes, b.Members, b.ObjectClients, compaction, objectPageRows)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "work\tserver\tper second\tserver us/op\tp99 ms\tpeak MiB/member\twritten B/B/member\t")
	members := float64(b.Members)
	for _, work := range []string{objectsPut, objectsUpdate, objectsGet, objectsList} {
		columns := []func(*result) float64{
			(*result).perSecond,
			func(r *result) float64 { return r.ServerMicros },
			func(r *result) float64 { return r.P99Millis },
			func(r *result) float64 { return r.PeakMiB / members },
		}
		if work == objectsPut || work == objectsUpdate {
			columns = append(columns, func(r *result) float64 { return r.WrittenBytes / float64(b.ObjectBytes) / members })
		}
		for i, target := range b.targets {
			rs := b.of(work, target.name)
			if len(rs) == 0 {
				continue
			}
			fmt.Fprintf(t, "%s\t%s\t", work, target.name)
			for _, column := range columns {
				printFigure(t, rs, b.baseOf(work, i), column)
			}
			fmt.Fprintln(t)
		}
	}
	t.Flush()
}
