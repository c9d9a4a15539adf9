package integration

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// remoteWatch is a node with two ranges, which meet at "m", and a proxy whose calls are counted.
type remoteWatch struct {
	t           *testing.T
	node, proxy *clientv3.Client
	// older: the node ignores the request fields that older releases do not know.
	older bool
	// want has the previous version of each event, as the writes returned it.
	want []*mvccpb.KeyValue

	reads, pages, largest atomic.Int64
	// carrying says for each range whether its feed was last asked for previous versions.
	carrying [16]atomic.Bool
}

func startRemoteWatch(t *testing.T, older bool) *remoteWatch {
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"m"}})
	r := &remoteWatch{t: t, node: n.Client(), older: older}
	r.proxy = testcluster.StartDataless(t, n, testcluster.DatalessOptions{NodeOptions: []grpc.ServerOption{
		grpc.UnaryInterceptor(func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			r.received(in)
			out, err := handle(ctx, in)
			r.sent(out)
			return out, err
		}),
		grpc.StreamInterceptor(func(server any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
			return handle(server, countedStream{s, r})
		}),
	}}).Client()
	return r
}

type countedStream struct {
	grpc.ServerStream
	r *remoteWatch
}

func (s countedStream) RecvMsg(m any) error {
	defer s.r.received(m)
	return s.ServerStream.RecvMsg(m)
}

func (s countedStream) SendMsg(m any) error {
	s.r.sent(m)
	return s.ServerStream.SendMsg(m)
}

func (r *remoteWatch) received(m any) {
	switch m := m.(type) {
	case *rangepb.ReadRequest:
		r.reads.Add(1)
	case *rangepb.EventsRequest:
		if r.pages.Add(1); r.older {
			m.Previous = false
		}
	case *rangepb.FeedsRequest:
		m.Previous = m.Previous && !r.older
		r.carrying[m.RangeId].Store(m.Previous)
	}
}

func (r *remoteWatch) sent(m any) {
	message, _ := m.(proto.Message)
	for size, old := int64(proto.Size(message)), r.largest.Load(); size > old && !r.largest.CompareAndSwap(old, size); {
		old = r.largest.Load()
	}
}

func (r *remoteWatch) put(key, value string) (revision int64) {
	r.t.Helper()
	resp, err := r.node.Put(r.t.Context(), key, value, clientv3.WithPrevKV())
	if err != nil {
		r.t.Fatal(err)
	}
	r.want = append(r.want, resp.PrevKv)
	return resp.Header.Revision
}

func (r *remoteWatch) delete(prefix string) {
	r.t.Helper()
	resp, err := r.node.Delete(r.t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
	if err != nil {
		r.t.Fatal(err)
	}
	r.want = append(r.want, resp.PrevKvs...)
}

// churn creates, updates and deletes keys in both ranges.
func (r *remoteWatch) churn() {
	for i := range 90 {
		r.put(fmt.Sprintf("%c%d", "az"[i%2], i%7), fmt.Sprint(i))
		if i%20 == 19 {
			r.delete([]string{"a", ""}[i/20%2])
		}
	}
}

func (r *remoteWatch) watch(ctx context.Context, prefix string, opts ...clientv3.OpOption) clientv3.WatchChan {
	return createdWatch(ctx, r.t, r.proxy, prefix, append(opts, clientv3.WithPrefix())...)
}

// check receives the events of all writes since the last check.
func (r *remoteWatch) check(w clientv3.WatchChan) {
	r.t.Helper()
	for len(r.want) > 0 {
		resp, open := deadline.ReceiveOK(r.t, w)
		if !open || resp.Err() != nil || len(resp.Events) > len(r.want) {
			r.t.Fatalf("%d events where %d are left: %v", len(resp.Events), len(r.want), resp.Err())
		}
		for _, e := range resp.Events {
			if !proto.Equal(e.PrevKv, r.want[0]) {
				r.t.Fatalf("%s at %d has the previous version %.80v, want %.80v", e.Kv.Key, e.Kv.ModRevision, e.PrevKv.String(), r.want[0].String())
			}
			r.want = r.want[1:]
		}
	}
}

func TestPreviousVersionsTravelWithRemoteEvents(t *testing.T) {
	t.Parallel()
	for _, older := range []bool{false, true} {
		t.Run(fmt.Sprint("older=", older), func(t *testing.T) {
			t.Parallel()
			r := startRemoteWatch(t, older)
			r.churn()
			w := r.watch(t.Context(), "", clientv3.WithPrevKV(), clientv3.WithRev(1))
			r.check(w)
			if n := r.pages.Load(); n > 2 {
				t.Errorf("history took %d pages", n)
			}
			r.churn()
			r.check(w)
			if n := r.reads.Load(); (n > 0) != older {
				t.Errorf("%d reads of previous versions", n)
			}
		})
	}
}

func TestFeedsCarryPreviousVersionsOnlyWhileWanted(t *testing.T) {
	t.Parallel()
	r := startRemoteWatch(t, false)
	plain := r.watch(t.Context(), "")
	r.put("z", "first")
	wantEvent(t, plain, "first")
	r.want = nil
	await := func(left, right bool) {
		t.Helper()
		testcluster.Wait(t, func() string { return fmt.Sprint("feeds with previous versions: ", left, right) },
			func() bool { return r.carrying[1].Load() == left && r.carrying[2].Load() == right })
	}
	await(false, false)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	w := r.watch(ctx, "z", clientv3.WithPrevKV())
	r.put("z", "while the feed changes")
	r.check(w)
	await(false, true)
	r.put("z", "the last that may need a read")
	r.check(w)
	before := r.reads.Load()
	for i := range 10 {
		r.put("z", fmt.Sprint(i))
	}
	if r.check(w); r.reads.Load() != before {
		t.Errorf("%d reads of previous versions", r.reads.Load()-before)
	}
	cancel()
	await(false, false)
}

// One small revision deletes more bytes than a message may carry.
func TestLargePreviousVersionsComeInBoundedMessages(t *testing.T) {
	t.Parallel()
	r := startRemoteWatch(t, false)
	var last int64
	for i := range 10 {
		last = r.put(fmt.Sprint("a", i), strings.Repeat(fmt.Sprint(i), 1<<20))
	}
	live := r.watch(t.Context(), "a", clientv3.WithPrevKV(), clientv3.WithFragment())
	r.want = nil
	r.delete("a")
	want := r.want
	r.check(live)
	r.want = want
	r.check(r.watch(t.Context(), "a", clientv3.WithPrevKV(), clientv3.WithRev(last+1)))
	if n := r.largest.Load(); n > 6<<20 {
		t.Errorf("a message of %d bytes", n)
	}
}

// The event at the compacted revision is sent, without its previous version (etcd/W12).
func TestRemotePreviousVersionAtTheCompactedRevision(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]clientv3.CompactOption{nil, {clientv3.WithCompactPhysical()}} {
		r := startRemoteWatch(t, false)
		r.put("a", "1")
		compacted := r.put("a", "2")
		r.want = []*mvccpb.KeyValue{nil}
		r.put("a", "3")
		must(t)(r.node.Compact(t.Context(), compacted, opts...))
		testcluster.Wait(t, func() string { return "the proxy to hear of the compaction" }, func() bool {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			return deadline.Receive(t, r.proxy.Watch(ctx, "a", clientv3.WithRev(compacted-1))).CompactRevision == compacted
		})
		r.check(r.watch(t.Context(), "a", clientv3.WithPrevKV(), clientv3.WithRev(compacted)))
	}
}
