package transport

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/mem"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/fields"
)

const (
	serviceName = "hawser.transport"
	streamName  = "Frames"
	codecName   = "hawser-frames"
)

// message is a frame as gRPC carries it.
type message struct{ buf mem.Buffer }

func (m *message) data() []byte {
	if m.buf == nil {
		return nil
	}
	return m.buf.ReadOnlyData()
}

func (m *message) free() {
	if m.buf != nil {
		m.buf.Free()
		m.buf = nil
	}
}

// frameCodec hands frames to gRPC as they are.
type frameCodec struct{}

func init() { encoding.RegisterCodecV2(frameCodec{}) }

func (frameCodec) Name() string { return codecName }

func (frameCodec) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(*message)
	if !ok {
		return nil, fmt.Errorf("transport: a frame is no %T", v)
	}
	return mem.BufferSlice{m.buf}, nil
}

func (frameCodec) Unmarshal(data mem.BufferSlice, v any) error {
	switch m := v.(type) {
	case *chunkMessage:
		m.buf = data.MaterializeToBuffer(&chunkBuffers)
	case *message:
		m.buf = data.MaterializeToBuffer(mem.DefaultBufferPool())
	default:
		return fmt.Errorf("transport: a frame is no %T", v)
	}
	return nil
}

// frameOf encodes messages for the node, and counts the frame. The goroutine of the peer does that,
// so that it costs the workers nothing.
func (p *peer) frameOf(msgs []outgoing) (*message, error) {
	size := frameHeader + frameTrailer
	for i := range msgs {
		size += msgs[i].size
	}
	pool := mem.DefaultBufferPool()
	room := pool.Get(size)
	b := beginFrame((*room)[:0], envelope{p.t.cfg.ClusterID, p.t.cfg.NodeID, p.node})
	for i := range msgs {
		b = appendMessage(b, msgs[i].group, msgs[i].m)
	}
	b = sealFrame(b)
	if len(b) > MaxFrameBytes {
		return nil, fmt.Errorf("a frame of %d bytes for node %x", len(b), p.node)
	}
	p.frames.Add(1)
	p.bytes.Add(uint64(len(b)))
	*room = b
	return &message{mem.NewBuffer(room, pool)}, nil
}

// describe returns a service whose only method is a stream of frames.
func describe(service string, serve func(grpc.ServerStream) error) *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: service,
		HandlerType: (*any)(nil),
		Streams: []grpc.StreamDesc{{
			StreamName: streamName, ClientStreams: true, ServerStreams: true,
			Handler: func(_ any, s grpc.ServerStream) error { return serve(s) },
		}},
	}
}

// ServerOptions are what the gRPC server of a node's peers needs for frames.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.MaxRecvMsgSize(MaxFrameBytes), grpc.ConnectionTimeout(handshakeTimeout),
		grpc.InitialWindowSize(streamWindow), grpc.InitialConnWindowSize(connWindow),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveTime / 2, PermitWithoutStream: true}),
	}
}

// Bytes that may be under way without a word of the receiver, on one stream and on a
// connection. If they are not given gRPC measures what is best, with a ping for nearly each
// message, which costs a small exchange a tenth of its time, and a large frame begins slowly.
const (
	streamWindow = 4 << 20
	connWindow   = 16 << 20
)

// A machine that is gone closes no connection. Heartbeats go unanswered long before
// keepaliveTime; it ends what they leave behind. Whoever connects and says nothing is
// closed after handshakeTimeout.
const (
	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 5 * time.Second
	handshakeTimeout = 10 * time.Second
)

// Register adds the services that take frames and snapshots of other nodes to a gRPC
// server with ServerOptions. The server is stopped before the Transport.
func (t *Transport) Register(s *grpc.Server) {
	s.RegisterService(describe(serviceName, t.frames), t)
	s.RegisterService(describe(snapshotService, t.takeSnapshot), t)
}

// frames takes the frames of one node until its stream ends.
func (t *Transport) frames(s grpc.ServerStream) error {
	var node uint64
	err := t.receiveFrame(s, &node)
	if err != nil {
		return err
	}
	if p := t.peer(node); p != nil {
		p.heardFrom()
	}
	for err = t.sendHello(s, node); err == nil; {
		err = t.receiveFrame(s, &node)
	}
	return err
}

// receiveFrame takes the next frame of a stream, or returns the status that ends the stream.
func (t *Transport) receiveFrame(s grpc.ServerStream, node *uint64) error {
	var m message
	if err := s.RecvMsg(&m); err != nil {
		if status.Code(err) == codes.ResourceExhausted {
			t.refused(addressOf(s), err)
		}
		return err
	}
	defer m.free()
	err := t.takeFrame(m.data(), node)
	if err == nil {
		return nil
	}
	t.refused(addressOf(s), err)
	switch {
	case errors.Is(err, errNewerVersion):
		return status.Error(codes.Unimplemented, err.Error())
	case errors.Is(err, errRefused):
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return status.Error(codes.InvalidArgument, err.Error())
}

// sender is either end of a stream.
type sender interface{ SendMsg(any) error }

// sendHello sends a frame without messages, which says who sends to whom.
func (t *Transport) sendHello(s sender, node uint64) error {
	return s.SendMsg(&message{mem.SliceBuffer(sealFrame(beginFrame(nil, envelope{t.cfg.ClusterID, t.cfg.NodeID, node})))})
}

// takeFrame checks a frame and hands its messages over. node is the one that this stream
// is of, 0 before the first frame.
func (t *Transport) takeFrame(b []byte, node *uint64) error {
	e, msgs, err := openFrame(b)
	if err != nil {
		return err
	}
	switch {
	case e.cluster != t.cfg.ClusterID:
		return fmt.Errorf("%w: node %x is of cluster %x, this one of %x", errRefused, e.from, e.cluster, t.cfg.ClusterID)
	case e.to != t.cfg.NodeID:
		return fmt.Errorf("%w: node %x means node %x, this is %x", errRefused, e.from, e.to, t.cfg.NodeID)
	case e.from == 0 || e.from == t.cfg.NodeID:
		return fmt.Errorf("%w: it says that it is node %x, this is %x", errRefused, e.from, t.cfg.NodeID)
	case t.peer(e.from) == nil:
		return fmt.Errorf("%w: node %x is not a member", errRefused, e.from)
	case *node != 0 && *node != e.from:
		return fmt.Errorf("%w: a stream of node %x has a frame of node %x", errRefused, *node, e.from)
	}
	*node = e.from
	t.received(e.from, len(b))
	for d := (&decoder{fields.Reader{Rest: msgs}}); ; {
		group, m, ok, err := d.next()
		if err != nil || !ok {
			return err
		}
		if m.GetType() == riderType {
			t.cfg.Rider(e.from, m.GetTerm(), m.GetIndex(), m.GetContext())
			continue
		}
		if err := checkMessage(m); err != nil {
			return fmt.Errorf("%w: node %x: group %d: %w", errFrame, e.from, group, err)
		}
		if !t.Addresses.Heard(group, m.GetFrom(), e.from) {
			return fmt.Errorf("%w: node %x speaks for replica %d of group %d, which is on node %x",
				errRefused, e.from, m.GetFrom(), group, t.Addresses.Node(group, m.GetFrom()))
		}
		t.cfg.Receive(group, m)
	}
}

// received counts bytes from a node.
func (t *Transport) received(node uint64, bytes int) {
	if p := t.peer(node); p != nil {
		p.receivedBytes.Add(uint64(bytes))
	}
}

// checkMessage says what no replica sends to another over frames. Whether the receiver
// is the one that is here is seen by its group.
func checkMessage(m *raftpb.Message) error {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgAppResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp,
		raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgTimeoutNow:
	default: // a snapshot has a way of its own
		return fmt.Errorf("a message of type %d", m.GetType())
	}
	if m.GetFrom() == 0 || m.GetTo() == 0 || m.GetFrom() == m.GetTo() {
		return fmt.Errorf("%s from replica %d to %d", m.GetType(), m.GetFrom(), m.GetTo())
	}
	return nil
}

// errRefused says that a frame is whole and not for this node.
var errRefused = errors.New("refused")

// refused logs that frames of an address are refused, once a minute.
func (t *Transport) refused(from string, why error) {
	host, _, _ := net.SplitHostPort(from) // A Unix socket has none.
	if t.warnings.Allow("refused "+cmp.Or(host, from), time.Now()) {
		t.log.Warn("rejected Raft messages from peer", zap.String("from", from), zap.Error(why))
	}
}

// addressOf returns the address that a stream comes from, for the log.
func addressOf(s grpc.ServerStream) string {
	if p, ok := grpcpeer.FromContext(s.Context()); ok {
		return p.Addr.String()
	}
	return ""
}
