package proxy

import (
	"context"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
	"github.com/hawser-kv/hawser/proxy/watch"
)

func newEmptyWatchServer(responses *router.Responses) *watchServer {
	service := newWatchService(watch.NewFrontier(), watch.Config{Limits: watch.Limits{StreamBytes: 1 << 30, BufferBytes: 1 << 30}})
	service.Cut(&placementpb.Cut{Revision: 1, First: true, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1}}})
	service.Step()
	return newWatchServer(watchConfig{
		Service: service, Responses: responses,
		Current: func(context.Context, uint64) (int64, int64, error) { return 1, -1, nil },
	})
}

// twinServer sends a client's events as those of a twin whose tenant has switched at revision 2.
type twinServer struct {
	*watchServer
	client *watch.Client
}

func (s twinServer) Watch(stream pb.Watch_WatchServer) error {
	w := s.open(stream, s.client)
	for {
		responses, err := s.client.Next(stream.Context())
		if err != nil {
			return err
		}
		for _, r := range responses {
			r.DropThrough(2)
			if !r.HasEvents() {
				continue
			}
			if err := w.Deliver(stream.Context(), r); err != nil {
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
	service := server.Watches.Service
	client := service.Open()
	client.Create(watch.CreateRequest{Start: []byte("k"), End: []byte("l"), Current: 1}, watch.AdmitAll)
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

	_, addr := startWithWatch(t, newBackend(t, router.Config{}), twinServer{server, client})
	stream, err := pb.NewWatchClient(dial(t, addr)).Watch(t.Context(), grpc.MaxCallRecvMsgSize(MaxSendBytes))
	if err != nil {
		t.Fatal(err)
	}
	r, err := stream.Recv()
	if err != nil || len(r.Events) != keys || r.Events[0].Kv.ModRevision != 3 || writes.Load() <= keys {
		t.Errorf("%d events after %d writes: %v", len(r.GetEvents()), writes.Load(), err)
	}
}

// compressionReporter answers a stream with Created if it is compressed.
type compressionReporter struct{ pb.UnimplementedWatchServer }

func (compressionReporter) Watch(stream pb.Watch_WatchServer) error {
	return stream.Send(&pb.WatchResponse{Created: isCompressed(stream.Context())})
}

// isCompressed uses a method of one of gRPC's internal types.
func TestACompressedStreamIsRecognized(t *testing.T) {
	_, addr := startWithWatch(t, newBackend(t, router.Config{}), compressionReporter{})
	for compressor, want := range map[string]bool{gzip.Name: true, "identity": false} {
		stream, err := pb.NewWatchClient(dial(t, addr)).Watch(t.Context(), grpc.UseCompressor(compressor))
		if err != nil {
			t.Fatal(err)
		}
		if r, err := stream.Recv(); err != nil || r.Created != want {
			t.Errorf("%s: %v, %v", compressor, r, err)
		}
	}
}
