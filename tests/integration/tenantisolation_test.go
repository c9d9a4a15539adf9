package integration

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Each tenant has a twin: a server of its own that gets the same random requests. Apart from revision
// numbers, all responses and events must be equal. So nothing of a neighbour shows, and nothing that
// a neighbour sends has an effect. HAWSER_TENANT_SEEDS runs more seeds.
func TestTenantsAreIsolated(t *testing.T) {
	t.Parallel()
	seeds, _ := strconv.Atoi(os.Getenv("HAWSER_TENANT_SEEDS"))
	for seed := range uint64(max(seeds, 1)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			w := newTwinWorld(t, seed)
			for range 1200 {
				w.step()
			}
			w.finish()
		})
	}
}

// The first two tenants are adjacent, and the last reaches the end of the keyspace. The other keys
// touch them, or are a prefix itself.
var (
	twinPrefixes = []string{"a\xff", "b", "\xff\xff"}
	outsideKeys  = []string{"\x00", "a", "a\xfe\xff", "a\xff", "b", "c", "c\x00", "\xff", "\xff\xfe\xff", "\xff\xff"}
)

type twin struct {
	name, prefix string
	id           uint64
	// ctx is that of the tenant's own user.
	ctx  context.Context
	conn *grpc.ClientConn
	// shared has the tenant's revision for each of the twin's.
	shared   map[int64]int64
	revision int64
}

// twinWatch is a watcher of a tenant and the same of its twin.
type twinWatch struct {
	of           *twin
	tenant, twin pb.Watch_WatchClient
}

type twinWorld struct {
	*authNode
	rand    *rand.Rand
	conn    *grpc.ClientConn
	rootCtx context.Context
	twins   []*twin
	watches []twinWatch
	// The mover is a user that is moved from tenant to tenant, while it has a watcher.
	mover      context.Context
	moverOf    *twin
	moverWatch twinWatch
}

func newTwinWorld(t *testing.T, seed uint64) *twinWorld {
	w := &twinWorld{
		authNode: startForTenants(t, testcluster.Options{FS: vfs.NewMem(), Splits: []string{"a\xff\x00\x01", "ba", "c"}}),
		rand:     rand.New(rand.NewPCG(seed, 0)),
	}
	w.conn, w.rootCtx, w.mover = w.Client().ActiveConnection(), withToken(t, w.root), withToken(t, w.as("v"))
	must(t)(pb.NewLeaseClient(w.conn).LeaseGrant(w.rootCtx, &pb.LeaseGrantRequest{ID: 1, TTL: 3600}))
	for _, key := range outsideKeys {
		must(t)(w.root.Put(t.Context(), key, "outside", clientv3.WithLease(1)))
	}
	for i, prefix := range twinPrefixes {
		name := fmt.Sprint("t", i)
		tw := &twin{name: name, prefix: prefix, ctx: withToken(t, w.addRiskyTenant(name, prefix)), shared: map[int64]int64{0: 0}, revision: 1}
		tw.id, tw.conn = w.tenant(name).Id, testcluster.Start(t, testcluster.Options{FS: vfs.NewMem()}).Client().ActiveConnection()
		w.twins = append(w.twins, tw)
		w.compare(tw, tw.ctx, pb.KV_Put_FullMethodName, &pb.PutRequest{Key: []byte("a")}, &pb.PutResponse{})
		w.watches = append(w.watches, w.watch(tw, tw.ctx, &pb.WatchCreateRequest{RangeEnd: []byte{0}, PrevKv: true}))
	}
	w.move()
	return w
}

func oneOf[T any](w *twinWorld, all ...T) T { return all[w.rand.IntN(len(all))] }

func (w *twinWorld) oneIn(n int) bool { return w.rand.IntN(n) == 0 }

func (w *twinWorld) key() []byte {
	if w.oneIn(40) {
		return nil
	}
	return []byte(oneOf(w, "\x00", "\x00\x00", "\x00\x02", "a", "a\xff", "a\xffa", "b", "ba", "c", "\xff", "\xff\xff", "\xff\xff\xff"))
}

func (w *twinWorld) end() []byte { return oneOf(w, nil, nil, []byte{0}, w.key()) }

// lease is mostly one of the few ids that every tenant and root use, or else the stored id of one.
func (w *twinWorld) lease() int64 {
	if id := 1 + w.rand.Int64N(3); !w.oneIn(4) {
		return id
	} else if !w.oneIn(4) {
		return (&placementpb.Tenant{Id: oneOf(w, w.twins...).id}).LeaseBase() + id - w.rand.Int64N(2)
	}
	return oneOf[int64](w, 0, -1, math.MinInt64, math.MaxInt64, placementpb.TenantLeaseIDs, placementpb.TenantLeaseIDs+1)
}

// past returns 0 or a recent revision of the twin.
func (w *twinWorld) past(tw *twin) int64 {
	return oneOf(w, 0, 0, max(2, tw.revision-w.rand.Int64N(12)))
}

func (w *twinWorld) get(tw *twin) *pb.RangeRequest {
	return &pb.RangeRequest{
		Key: w.key(), RangeEnd: w.end(), Revision: w.past(tw), Limit: w.rand.Int64N(4), KeysOnly: w.oneIn(5), CountOnly: w.oneIn(8),
		SortOrder: pb.RangeRequest_SortOrder(w.rand.IntN(3)), Serializable: w.oneIn(4),
	}
}

func (w *twinWorld) put() *pb.PutRequest {
	r := &pb.PutRequest{Key: w.key(), Value: []byte(strconv.Itoa(w.rand.Int())), PrevKv: w.oneIn(2), IgnoreLease: w.oneIn(12)}
	if w.oneIn(3) {
		r.Lease = w.lease()
	}
	return r
}

func (w *twinWorld) del() *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: w.key(), RangeEnd: w.end(), PrevKv: w.oneIn(2)}
}

func (w *twinWorld) txn(tw *twin, depth int) *pb.TxnRequest {
	r := &pb.TxnRequest{}
	for range w.rand.IntN(3) {
		c := &pb.Compare{Key: w.key(), RangeEnd: w.end(), Result: pb.Compare_CompareResult(w.rand.IntN(4)), TargetUnion: &pb.Compare_Version{Version: w.rand.Int64N(3)}}
		if w.oneIn(2) {
			c.Target, c.TargetUnion = pb.Compare_LEASE, &pb.Compare_Lease{Lease: w.lease()}
		}
		r.Compare = append(r.Compare, c)
	}
	for range w.rand.IntN(5) {
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: w.get(tw)}}
		switch n := w.rand.IntN(8); {
		case n < 3:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: w.put()}
		case n == 3:
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: w.del()}
		case n < 6 && depth < 2:
			op.Request = &pb.RequestOp_RequestTxn{RequestTxn: w.txn(tw, depth+1)}
		}
		branch := oneOf(w, &r.Success, &r.Failure)
		*branch = append(*branch, op)
	}
	return r
}

func (w *twinWorld) step() {
	tw := oneOf(w, w.twins...)
	ctx := tw.ctx
	if w.oneIn(3) {
		tw, ctx = w.moverOf, w.mover
	}
	switch n := w.rand.IntN(100); {
	case n < 25:
		w.compare(tw, ctx, pb.KV_Put_FullMethodName, w.put(), &pb.PutResponse{})
	case n < 45:
		w.compare(tw, ctx, pb.KV_Range_FullMethodName, w.get(tw), &pb.RangeResponse{})
	case n < 49:
		w.compare(tw, ctx, pb.KV_DeleteRange_FullMethodName, w.del(), &pb.DeleteRangeResponse{})
	case n < 72:
		w.compare(tw, ctx, pb.KV_Txn_FullMethodName, w.txn(tw, 0), &pb.TxnResponse{})
	case n < 77:
		w.compare(tw, ctx, pb.Lease_LeaseGrant_FullMethodName, &pb.LeaseGrantRequest{ID: 1 + w.rand.Int64N(3), TTL: 3600 + w.rand.Int64N(999)}, &pb.LeaseGrantResponse{})
	case n < 80:
		w.compare(tw, ctx, pb.Lease_LeaseRevoke_FullMethodName, &pb.LeaseRevokeRequest{ID: w.lease()}, &pb.LeaseRevokeResponse{})
	case n < 84:
		w.compare(tw, ctx, pb.Lease_LeaseTimeToLive_FullMethodName, &pb.LeaseTimeToLiveRequest{ID: w.lease(), Keys: true}, &pb.LeaseTimeToLiveResponse{})
	case n < 86:
		w.compare(tw, ctx, pb.Lease_LeaseLeases_FullMethodName, &pb.LeaseLeasesRequest{}, &pb.LeaseLeasesResponse{})
	case n < 89:
		w.compare(tw, ctx, pb.Lease_LeaseKeepAlive_FullMethodName, &pb.LeaseKeepAliveRequest{ID: w.lease()}, &pb.LeaseKeepAliveResponse{})
	case n < 92:
		w.compare(tw, ctx, pb.KV_RangeStream_FullMethodName, &pb.RangeRequest{Key: w.key(), RangeEnd: w.end(), Revision: w.past(tw), Limit: 5}, &pb.RangeStreamResponse{})
	case n < 94:
		w.checkWatches(tw) // a compaction may cancel a watcher that is behind
		w.compare(tw, ctx, pb.KV_Compact_FullMethodName, &pb.CompactionRequest{Revision: max(2, w.past(tw))}, &pb.CompactionResponse{})
	case n < 95:
		resp, err := w.root.Put(w.t.Context(), "c", "outside", clientv3.WithIgnoreLease())
		must(w.t)(resp, err)
		must(w.t)(w.root.Compact(w.t.Context(), resp.Header.Revision))
	case n < 98:
		if watch := w.watch(tw, tw.ctx, &pb.WatchCreateRequest{Key: w.key(), RangeEnd: w.end(), StartRevision: w.past(tw)}); watch.of != nil {
			w.watches = append(w.watches, watch)
		}
	default:
		w.move()
	}
}

// translated returns a message of the twin with the tenant's revisions.
func (tw *twin) translated(m proto.Message) proto.Message {
	m = proto.Clone(m)
	eachField(m, func(in protoreflect.Message, f protoreflect.FieldDescriptor) {
		switch f.Name() {
		case "revision", "start_revision", "compact_revision", "create_revision", "mod_revision":
			in.Set(f, protoreflect.ValueOfInt64(tw.shared[in.Get(f).Int()]))
		}
	})
	return m
}

func eachField(m proto.Message, visit func(protoreflect.Message, protoreflect.FieldDescriptor)) {
	_ = protorange.Range(m.ProtoReflect(), func(p protopath.Values) error { // never fails
		if last := p.Index(-1); last.Step.Kind() == protopath.FieldAccessStep {
			visit(p.Index(-2).Value.Message(), last.Step.FieldDescriptor())
		}
		return nil
	})
}

// portable removes from a response what depends on the server or on time.
func portable(m proto.Message) proto.Message {
	eachField(m, func(in protoreflect.Message, f protoreflect.FieldDescriptor) {
		if f.Name() == "header" {
			in.Clear(f)
		}
	})
	switch r := m.(type) {
	case *pb.LeaseTimeToLiveResponse:
		r.TTL = min(r.TTL, 1)
	case *pb.LeaseLeasesResponse:
		slices.SortFunc(r.Leases, func(a, b *pb.LeaseStatus) int { return int(a.ID - b.ID) })
	}
	return m
}

// exchange sends one message and receives one, whether or not the method streams.
func exchange(ctx context.Context, conn *grpc.ClientConn, method string, req, resp proto.Message) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	if err != nil {
		return err
	}
	_ = stream.SendMsg(req) // the receive has the reason
	return stream.RecvMsg(resp)
}

// compare sends a request to a tenant and to its twin.
func (w *twinWorld) compare(tw *twin, ctx context.Context, method string, req, got proto.Message) {
	want := proto.Clone(got)
	wantErr := exchange(w.t.Context(), tw.conn, method, req, want)
	gotErr := exchange(ctx, w.conn, method, tw.translated(req), got)
	type headed interface{ GetHeader() *pb.ResponseHeader }
	if h, ok := want.(headed); ok && h.GetHeader().GetRevision() > tw.revision {
		tw.revision = h.GetHeader().GetRevision()
		tw.shared[tw.revision] = got.(headed).GetHeader().GetRevision()
	}
	if want = portable(tw.translated(want)); fmt.Sprint(gotErr) != fmt.Sprint(wantErr) || !proto.Equal(portable(got), want) {
		w.t.Fatalf("%s: %s {%v}\n got {%v}, %v\nwant {%v}, %v", tw.name, method, req, got, gotErr, want, wantErr)
	}
}

// watch creates a watcher on both sides. The result is empty if it has ended already.
func (w *twinWorld) watch(tw *twin, ctx context.Context, r *pb.WatchCreateRequest) twinWatch {
	open := func(ctx context.Context, conn *grpc.ClientConn, r *pb.WatchCreateRequest) (pb.Watch_WatchClient, *pb.WatchResponse) {
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		must(w.t)(nil, err)
		must(w.t)(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
		resp, err := stream.Recv()
		must(w.t)(nil, err)
		if !resp.Canceled && r.StartRevision > 0 {
			if _, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a"), Revision: r.StartRevision}); err != nil {
				resp, err = stream.Recv() // it is compacted
				must(w.t)(nil, err)
			}
		}
		return stream, resp
	}
	theirs, want := open(w.t.Context(), tw.conn, r)
	ours, got := open(ctx, w.conn, tw.translated(r).(*pb.WatchCreateRequest))
	if !proto.Equal(portable(got), portable(tw.translated(want))) {
		w.t.Fatalf("%s: watch {%v}: got {%v}, want {%v}", tw.name, r, got, want)
	}
	if got.Canceled {
		return twinWatch{}
	}
	return twinWatch{tw, ours, theirs}
}

// eventsSoFar returns the events of a stream up to the answer to a progress request, or up to its end.
func eventsSoFar(stream pb.Watch_WatchClient) (*pb.WatchResponse, error) {
	all := &pb.WatchResponse{}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}) // see below
	for {
		resp, err := stream.Recv()
		if len(resp.GetEvents()) == 0 {
			return all, err
		}
		all.Events = append(all.Events, resp.Events...)
	}
}

func (w *twinWorld) checkWatches(tw *twin) {
	for _, watch := range append(slices.Clip(w.watches), w.moverWatch) {
		if watch.of != tw {
			continue
		}
		want, err := eventsSoFar(watch.twin)
		must(w.t)(nil, err)
		if got, err := eventsSoFar(watch.tenant); err != nil || !proto.Equal(got, tw.translated(want)) {
			w.t.Fatalf("%s: events\n got {%v}, %v\nwant {%v}", tw.name, got, err, tw.translated(want))
		}
	}
}

// move moves the mover to a random tenant. Its watcher must end without any later event.
func (w *twinWorld) move() {
	if old := w.moverOf; old != nil {
		w.checkWatches(old)
		must(w.t)(w.tenants().SetTenant(w.t.Context(), &adminpb.SetTenantRequest{Name: old.name, Users: []string{old.name}, SetUsers: true, AllowLostLeases: true}))
		w.compare(old, old.ctx, pb.KV_Put_FullMethodName, &pb.PutRequest{Key: []byte("a")}, &pb.PutResponse{})
		if resp, err := w.moverWatch.tenant.Recv(); status.Code(err) != codes.PermissionDenied {
			w.t.Fatalf("after its user has left, a watcher got {%v}, %v", resp, err)
		}
	}
	tw := oneOf(w, w.twins...)
	must(w.t)(w.tenants().SetTenant(w.t.Context(), &adminpb.SetTenantRequest{Name: tw.name, Users: []string{tw.name, "v"}, SetUsers: true, AllowLostLeases: true}))
	w.moverOf, w.moverWatch = tw, w.watch(tw, w.mover, &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}})
}

// finish checks that root finds each twin's keys under its prefix, and the other keys as it left them.
func (w *twinWorld) finish() {
	want := map[string]string{}
	for _, key := range outsideKeys {
		want[key] = "outside"
	}
	everything := func(ctx context.Context, conn *grpc.ClientConn) []*mvccpb.KeyValue {
		resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		must(w.t)(nil, err)
		return resp.Kvs
	}
	for _, tw := range w.twins {
		w.checkWatches(tw)
		for _, kv := range everything(w.t.Context(), tw.conn) {
			want[tw.prefix+string(kv.Key)] = string(kv.Value)
		}
	}
	stored := everything(w.rootCtx, w.conn)
	for _, kv := range stored {
		if value, ok := want[string(kv.Key)]; !ok || value != string(kv.Value) {
			w.t.Errorf("root finds %q = %q, want %q (%v)", kv.Key, kv.Value, value, ok)
		}
	}
	if len(stored) != len(want) {
		w.t.Errorf("root finds %d keys, want %d", len(stored), len(want))
	}
}
