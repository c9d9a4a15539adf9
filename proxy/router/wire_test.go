package router

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/watch"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
)

// elsewhere are the ranges of a world that are all on another node: what is asked and
// answered crosses as bytes, and reads are pieces of the server that nodes have.
type elsewhere struct {
	fakeRanges
	reads *remote.Ranges
}

// nothingTaken is a watch service without feeds.
type nothingTaken struct{ remote.Watch }

func (nothingTaken) Taken(rangepb.Span) int64 { return 0 }

func (nothingTaken) SpanDemand() *watch.SpanDemand { return new(watch.SpanDemand) }

// putElsewhere makes the ranges of a world those of another node.
func (w *world) putElsewhere() {
	server := rangeremote.NewServer(rangeremote.Config{ClusterID: 7, Ranges: served{fakeRanges{w}}})
	r := remote.New(remote.Config{
		ClusterID: 7, NodeID: 1,
		Descriptor: func(id uint64) *rangepb.RangeDescriptor {
			return &rangepb.RangeDescriptor{RangeId: id, Replicas: []*rangepb.Replica{{NodeId: 2, ReplicaId: 1}}}
		},
		After: background.System{}.After, Home: func() uint64 { return 0 }, Prefers: func([]byte, uint64) bool { return true },
		Lookup: func([]byte) *rangepb.RangeDescriptor { return nil },
		Conn:   func(uint64) (grpc.ClientConnInterface, error) { return loopback{server}, nil },
	})
	remote.NewFeeds(r, nothingTaken{}, nil, nil)
	w.t.Cleanup(r.Close)
	w.router.cfg.Ranges = elsewhere{fakeRanges{w}, r}
}

// crossed returns what a message is behind the network.
func crossed[M proto.Message](w *world, in, out M) M {
	b, err := proto.Marshal(in)
	if err == nil {
		err = proto.Unmarshal(b, out)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

func (e elsewhere) Write(id, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func()) {
	m := &rangepb.WriteRequest{RangeId: id, Epoch: epoch}
	if err := rangewire.AppendWrite(m, req); err != nil {
		e.t.Fatal(err)
	}
	there, err := rangewire.WriteOf(crossed(e.world, m, &rangepb.WriteRequest{}))
	if err != nil {
		e.t.Fatal(err)
	}
	return e.fakeRanges.Write(id, epoch, there, func(res *mvcc.Result, a rangepb.WriteAnswer) {
		answer := &rangepb.WriteResponse{}
		if err := rangewire.AppendAnswer(answer, res, a, id); err != nil {
			e.t.Fatal(err)
		}
		res, a, err := rangewire.AnswerOf(crossed(e.world, answer, &rangepb.WriteResponse{}), req)
		if err != nil {
			e.t.Fatal(err)
		}
		done(res, a)
	})
}

func (e elsewhere) Latch(id, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) {
	m := crossed(e.world, &rangepb.LatchRequest{Owner: rangewire.OwnerOf(owner), Spans: rangewire.LatchSpansOf(spans)}, &rangepb.LatchRequest{})
	spans, err := rangewire.AccessesOf(m.GetSpans())
	if err != nil {
		e.t.Fatal(err)
	}
	e.fakeRanges.Latch(id, epoch, rangewire.TxnIDOf(m.GetOwner()), spans, func(a rangepb.LatchAnswer) {
		failure := &rangepb.LatchResponse{Failure: rangewire.FailureOf(id, a.Err)}
		a.Err = rangewire.ErrorOf(crossed(e.world, failure, &rangepb.LatchResponse{}).GetFailure())
		done(a)
	})
}

func (e elsewhere) View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error) {
	e.interrupted()
	return e.reads.View(rev, pieces)
}

// served are the ranges of a world as the server of a node asks them, while the one thread
// of the world waits for the answer.
type served struct{ fakeRanges }

func (served) Wake(uint64) {}

func (s served) Write(id, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) {
	s.fakeRanges.Write(id, epoch, req, done)
}

func (s served) View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error) {
	return s.view(rev, pieces)
}

func (s served) Check(pieces []rangepb.Piece) error { return s.check(pieces) }

func (s served) Resolved(id uint64) (int64, bool) { return s.ranges[id].resolved, true }

func (s served) HashEntries(int64, int64, rangepb.Piece, mvcc.HashWindow, int, func() error) ([]mvcc.HashEntry, []byte, error) {
	return nil, nil, errors.New("not here")
}

func (s served) Events([]rangepb.Piece, mvcc.Place, int64, mvcc.EventsLimit, func() error) (mvcc.EventsPart, error) {
	return mvcc.EventsPart{}, errors.New("not here")
}

func (s served) Replica(uint64) (rangepb.Span, int64, error) {
	return rangepb.Span{}, 0, errors.New("not here")
}

func (s served) Previous([]byte, int64) (*mvccpb.KeyValue, error) { return nil, errors.New("not here") }

func (s served) PendingOf(uint64) ([]mvcc.PendingSpan, error) { return nil, errors.New("not here") }

// loopback is a connection to a server in the same process, on the caller's goroutine.
type loopback struct{ server *rangeremote.Server }

func (l loopback) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	for _, m := range rangepb.Ranges_ServiceDesc.Methods {
		if "/"+rangepb.Ranges_ServiceDesc.ServiceName+"/"+m.MethodName != method {
			continue
		}
		out, err := m.Handler(l.server, ctx, func(in any) error { return cross(args, in) }, nil)
		if err != nil {
			return err
		}
		return cross(out, reply)
	}
	return fmt.Errorf("no method %s", method)
}

func (loopback) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.New("not here")
}

func cross(from, to any) error {
	b, err := proto.Marshal(from.(proto.Message))
	if err != nil {
		return err
	}
	return proto.Unmarshal(b, to.(proto.Message))
}

func (served) PinVersions(int64, int64, []rangepb.Piece) (mvcc.PinnedVersions, error) {
	return nil, errors.ErrUnsupported
}
