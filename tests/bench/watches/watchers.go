package watches

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// watchers each receive a known number of events, on several streams. A watcher's keys must be in its span and its
// revisions must ascend, so it reaches that number only if none is missing.
type watchers struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	streams sync.WaitGroup
	each    int
	// missing counts the events that are still to come. complete is closed when there are none.
	missing  atomic.Int64
	complete chan struct{}
}

// startWatchers deals the requests out to a number of streams, and returns when all are created or one has failed.
// Each must get the given number of events.
func startWatchers(ctx context.Context, p harness.Pool, streams int, requests []*pb.WatchCreateRequest, each int) *watchers {
	w := &watchers{each: each, complete: make(chan struct{})}
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.missing.Store(int64(each * len(requests)))
	streams = min(streams, len(requests))
	var created sync.WaitGroup
	created.Add(streams)
	for i := range streams {
		w.streams.Go(func() {
			done := sync.OnceFunc(created.Done)
			defer done()
			w.cancel(w.receive(p.Conn(i), requests[i*len(requests)/streams:(i+1)*len(requests)/streams], done))
		})
	}
	created.Wait()
	return w
}

// wait returns when all events have arrived.
func (w *watchers) wait(limit time.Duration) error {
	select {
	case <-w.complete:
		return context.Cause(w.ctx)
	case <-w.ctx.Done():
		return context.Cause(w.ctx)
	case <-time.After(limit):
		return fmt.Errorf("%d events are missing after %s", w.missing.Load(), limit)
	}
}

func (w *watchers) close() {
	w.cancel(nil)
	w.streams.Wait()
}

// openWatch opens a stream of frames. Servers number its watchers from 0.
func openWatch(ctx context.Context, conn *grpc.ClientConn, requests ...*pb.WatchCreateRequest) (grpc.ClientStream, error) {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, pb.Watch_Watch_FullMethodName,
		grpc.ForceCodecV2(frameCodec{}))
	for i := 0; err == nil && i < len(requests); i++ {
		err = stream.SendMsg(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: requests[i]}})
	}
	return stream, err
}

// receive checks and counts the events of one stream until it fails. It calls created once all its watchers exist.
func (w *watchers) receive(conn *grpc.ClientConn, requests []*pb.WatchCreateRequest, created func()) error {
	stream, err := openWatch(w.ctx, conn, requests...)
	if err != nil {
		return err
	}
	next := make([]int64, len(requests)) // the lowest revision that each may get
	got := make([]int, len(requests))
	for i, r := range requests {
		next[i] = r.StartRevision
	}
	for made := 0; ; {
		var f frame
		switch err := stream.RecvMsg(&f); {
		case err != nil:
			return err
		case f.canceled:
			return errors.New("a watcher was cancelled")
		case f.created:
			if made++; made == len(requests) {
				created()
			}
		case f.events == 0:
		case f.watcher >= uint64(len(requests)):
			return fmt.Errorf("events for the unknown watcher %d", f.watcher)
		case f.first < next[f.watcher]:
			return fmt.Errorf("revision %d instead of at least %d", f.first, next[f.watcher])
		case requests[f.watcher].PrevKv && f.previous != f.events:
			return fmt.Errorf("only %d of %d events have a previous value", f.previous, f.events)
		case f.lowKey < string(requests[f.watcher].Key) || f.highKey >= string(requests[f.watcher].RangeEnd):
			return fmt.Errorf("the watcher of %s got keys from %s to %s", requests[f.watcher].Key, f.lowKey, f.highKey)
		case got[f.watcher]+f.events > w.each:
			return fmt.Errorf("a watcher got more than its %d events", w.each)
		default:
			next[f.watcher], got[f.watcher] = f.last+1, got[f.watcher]+f.events
			if w.missing.Add(-int64(f.events)) == 0 {
				close(w.complete)
			}
		}
	}
}

// frame sums up a WatchResponse with one event for each revision. Decoding its values would cost this process more
// than the server.
type frame struct {
	watcher           uint64
	created, canceled bool
	// previous is how many of the events have a previous value.
	events, previous int
	// first and last are the revisions of the events.
	first, last int64
	// lowKey and highKey are the least and the greatest of their keys.
	lowKey, highKey string
}

// Field numbers of WatchResponse, Event and KeyValue.
const (
	fieldWatchID, fieldCreated, fieldCanceled, fieldEvents = 2, 3, 4, 11
	fieldKv, fieldPrevKv                                   = 2, 3
	fieldKey, fieldModRevision                             = 1, 3
)

// eachField calls visit with each field of a message, and with its integer or its bytes.
func eachField(b []byte, visit func(number protowire.Number, integer uint64, bytes []byte) error) error {
	for len(b) > 0 {
		number, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return protowire.ParseError(n)
		}
		var integer uint64
		var bytes []byte
		if b = b[n:]; kind == protowire.BytesType {
			bytes, n = protowire.ConsumeBytes(b)
		} else {
			integer, n = protowire.ConsumeVarint(b) // these messages have no other kind
		}
		if n < 0 {
			return protowire.ParseError(n)
		}
		if err := visit(number, integer, bytes); err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

func (f *frame) parse(b []byte) error {
	return eachField(b, func(number protowire.Number, integer uint64, event []byte) error {
		switch number {
		case fieldWatchID:
			f.watcher = integer
		case fieldCreated:
			f.created = true
		case fieldCanceled:
			f.canceled = true
		case fieldEvents:
			return f.addEvent(event)
		}
		return nil
	})
}

func (f *frame) addEvent(event []byte) error {
	var revision int64
	var key []byte
	err := eachField(event, func(number protowire.Number, _ uint64, kv []byte) error {
		if number == fieldPrevKv {
			f.previous++
		}
		if number != fieldKv {
			return nil
		}
		return eachField(kv, func(number protowire.Number, integer uint64, bytes []byte) error {
			switch number {
			case fieldKey:
				key = bytes
			case fieldModRevision:
				revision = int64(integer)
			}
			return nil
		})
	})
	if err == nil && revision <= f.last {
		return fmt.Errorf("revision %d after %d", revision, f.last)
	}
	if f.events++; f.events == 1 {
		f.first = revision
	}
	if f.events == 1 || string(key) < f.lowKey {
		f.lowKey = string(key)
	}
	if string(key) > f.highKey {
		f.highKey = string(key)
	}
	f.last = revision
	return err
}

// frameCodec sends messages and receives frames.
type frameCodec struct{}

// frameBuffers are not cleared before each use, as those of gRPC's pool are.
var frameBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (frameCodec) Name() string { return "proto" }

func (frameCodec) Marshal(v any) (mem.BufferSlice, error) {
	b, err := proto.Marshal(v.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(b)}, err
}

func (frameCodec) Unmarshal(data mem.BufferSlice, v any) error {
	f, ok := v.(*frame)
	if !ok {
		return fmt.Errorf("frameCodec cannot receive a %T", v)
	}
	if len(data) == 1 {
		return f.parse(data[0].ReadOnlyData())
	}
	b := frameBuffers.Get().(*[]byte)
	defer frameBuffers.Put(b)
	*b = slices.Grow((*b)[:0], data.Len())[:data.Len()]
	data.CopyTo(*b)
	return f.parse(*b)
}
