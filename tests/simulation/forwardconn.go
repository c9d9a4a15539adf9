package simulation

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// forwarding gives a server its connections to the guest's source, which has two members.
func (n *simNode) forwarding() node.Forwarding {
	if !n.w.opt.LiveMove {
		return node.Forwarding{} // No move forwards.
	}
	dial := func() *sourceConn { return &sourceConn{source: n.w.guest.arrival.source, n: n} }
	n.tasks.handlers = newHandlerRuntime(n.tasks, &n.w.conditions)
	lasts := n.tasks.handlers.lasts
	return node.Forwarding{Context: lasts, Stopping: lasts.Done(), Dialer: move.Dialer{
		Source: func(*adminpb.FollowSource) (standby.Reader, error) { return relayConn{dial()}, nil },
		Members: func(*adminpb.FollowSource) ([]standby.Member, func(), error) {
			return []standby.Member{{Follower: forwardConn{dial()}}, {Follower: forwardConn{dial()}}}, func() {}, nil
		},
	}}
}

// forwardConn implements grpc.ClientConnInterface for a member of the source.
type forwardConn struct{ *sourceConn }

func (c forwardConn) Invoke(ctx context.Context, _ string, in, out any, _ ...grpc.CallOption) (err error) {
	var answer proto.Message
	background.RuntimeOf(ctx).Run(ctx, func(t *background.Task) {
		answer, err = callSource(c.sourceConn, t, lossOdds/4, func() (proto.Message, error) { return c.serve(in) })
	})
	if err == nil {
		proto.Merge(out.(proto.Message), answer)
	} else if errors.Is(err, errSourceDown) || errors.Is(err, context.DeadlineExceeded) {
		return status.Error(codes.Unavailable, err.Error())
	}
	return err
}

func (forwardConn) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, method)
}

// serve answers reads and renewals behind a fence if the source is etcd.
func (c forwardConn) serve(request any) (proto.Message, error) {
	switch {
	case c.w.opt.Faults && c.w.rng.IntN(10) == 0:
		return nil, rpctypes.ErrGRPCNoLeader
	case c.fenced() && c.hawser:
		return nil, followwire.ErrFenced
	}
	switch r := request.(type) {
	case *pb.PutRequest:
		if c.fenced() {
			return nil, rpctypes.ErrGRPCCorrupt
		}
		c.commit([]mvcc.Version{{Key: r.Key, Value: r.Value}})
		return &pb.PutResponse{Header: &pb.ResponseHeader{Revision: c.revision}}, nil
	case *pb.LeaseKeepAliveRequest:
		return &pb.LeaseKeepAliveResponse{Header: &pb.ResponseHeader{Revision: c.revision}, ID: r.ID, TTL: c.leases[r.ID]}, nil
	}
	return c.read(request.(*pb.RangeRequest))
}

// relayConn implements standby.Reader, without previous values.
type relayConn struct{ *sourceConn }

func (c relayConn) Watch(t *background.Task, from int64) (standby.SourceStream, error) {
	stream, err := c.sourceConn.Watch(t, from)
	if err == nil {
		stream.(*sourceStream).relayed = true
	}
	return stream, err
}

// WatchKeys serves only relays.
func (c *sourceConn) WatchKeys(t *background.Task, key, end []byte, from int64) (standby.SourceStream, error) {
	c.w.sightings.count(backfilledWatch, true)
	stream, err := relayConn{c}.Watch(t, from)
	return intervalStream{stream, key, end}, err
}

// intervalStream has the events of some keys.
type intervalStream struct {
	standby.SourceStream
	key, end []byte
}

func (s intervalStream) Next(t *background.Task, timeout time.Duration) (standby.SourceChanges, error) {
	changes, err := s.SourceStream.Next(t, timeout)
	changes.Events = slices.DeleteFunc(changes.Events, func(e *mvccpb.Event) bool { return !inInterval(e.Kv.Key, s.key, s.end) })
	return changes, err
}

// inInterval takes an interval as etcd names it.
func inInterval(key, first, end []byte) bool {
	if len(end) == 0 {
		return bytes.Equal(key, first)
	}
	return bytes.Compare(key, first) >= 0 && (string(end) == "\x00" || bytes.Compare(key, end) < 0)
}
