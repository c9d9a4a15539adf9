package proxy

import (
	"context"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/stats"

	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/internal/relay"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/internal/spill"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
)

func newEmptyWatchServer(responses *router.Responses) *watchServer {
	service := watch.NewService(watch.NewFrontier(), watch.Config{Limits: watch.Limits{StreamBytes: 1 << 30, BufferBytes: 1 << 30}})
	service.Cut(&placementpb.Cut{Revision: 1, First: true, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1}}})
	service.Step()
	return NewWatchServer(WatchConfig{
		Service: service, Responses: responses, FillHeader: func(*pb.ResponseHeader) {},
		Current: func(context.Context, uint64) (int64, int64, error) { return 1, -1, nil },
	}).(*watchServer)
}

// twinServer sends a client's events as those of a twin whose tenant has switched at revision 2.
type twinServer struct {
	*watchServer
	client *watch.Client
}

func (s twinServer) Watch(stream pb.Watch_WatchServer) error {
	w := relayedWatchers{server: s.watchServer, bound: &boundStream{Watch_WatchServer: stream, guard: s.cfg.Guard}}
	for {
		responses, err := s.client.Next(stream.Context())
		if err != nil {
			return err
		}
		for _, r := range responses {
			if err := w.sendOwn(stream.Context(), r, &relay.Switch{First: 2}); err != nil {
				return err
			}
		}
	}
}

// contendedFile finds the scratch space busy at the third of all writes.
type contendedFile struct {
	router.ScratchFile
	writes *atomic.Int32
}

func (f contendedFile) Write(p []byte) (int, error) {
	if f.writes.Add(1) == 3 {
		return 0, spill.ErrBusy
	}
	return f.ScratchFile.Write(p)
}

func TestATwinSpillsItsOwnEventsAfterAWait(t *testing.T) {
	const keys = 17
	pool := spill.NewPool(scratch.Space{Dir: t.TempDir()}, spill.MaxBytes, func(error) {})
	var writes atomic.Int32
	responses := router.NewResponses(router.MinResponseBytes)
	responses.CreateFile = func(principal string) (router.ScratchFile, error) {
		file, err := pool.Create(principal)
		return contendedFile{file, &writes}, err
	}
	server := newEmptyWatchServer(responses)
	service := server.cfg.Service
	client := service.Open()
	client.Create(watch.CreateRequest{Start: []byte("k"), End: []byte("l"), Current: 1})
	events := []mvcc.Event{{Revision: 2, Kv: &mvccpb.KeyValue{Key: []byte("k"), ModRevision: 2}}}
	own := mvcc.Event{Revision: 3}
	for i := range byte(keys) {
		own.Kv = &mvccpb.KeyValue{Key: []byte{'k', i}, Value: make([]byte, 1<<20), ModRevision: 3}
		events = append(events, own)
		own.Sub++
	}
	service.Applied(rangepb.FeedChunk{RangeID: 1, UpTo: 3}, events)
	service.Cut(&placementpb.Cut{Revision: 3, Marks: []*placementpb.Mark{{RangeId: 1, Revision: 3}}})
	service.Step()

	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Watch = twinServer{server, client} })
	stream, err := pb.NewWatchClient(dial(t, addr)).Watch(t.Context(), grpc.MaxCallRecvMsgSize(maxSendBytes))
	if err != nil {
		t.Fatal(err)
	}
	r, err := stream.Recv()
	if err != nil || len(r.Events) != keys || r.Events[0].Kv.ModRevision != 3 || writes.Load() <= keys {
		t.Errorf("%d events after %d writes: %v", len(r.GetEvents()), writes.Load(), err)
	}
}

// compressionStats notes whether a client has received a compressed message.
type compressionStats struct{ seen atomic.Bool }

func (*compressionStats) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }
func (*compressionStats) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}
func (*compressionStats) HandleConn(context.Context, stats.ConnStats) {}

func (c *compressionStats) HandleRPC(_ context.Context, s stats.RPCStats) {
	if in, ok := s.(*stats.InPayload); ok && in.CompressedLength != in.Length {
		c.seen.Store(true)
	}
}

func TestAWatchIsUncompressedSoThatItCanSpill(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Watch = newEmptyWatchServer(nil) })
	compression := new(compressionStats)
	stream, err := pb.NewWatchClient(dial(t, addr, grpc.WithStatsHandler(compression))).Watch(t.Context(), grpc.UseCompressor(gzip.Name))
	if err != nil {
		t.Fatal(err)
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
		t.Fatal(err)
	}
	if r, err := stream.Recv(); err != nil || !r.Created || compression.seen.Load() {
		t.Errorf("%v, %v; compressed: %t", r, err, compression.seen.Load())
	}
}
