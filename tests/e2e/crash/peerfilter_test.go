package crash

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math/bits"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/transport"
)

// peerFilter is a gRPC proxy between members that can cut one node off from the meta group alone. Members
// take it for a release without relays, so no traffic goes around it.
type peerFilter struct {
	cut    atomic.Pointer[metaCut]
	healed chan struct{}
	// succeeded: another node has led the meta group since the cut.
	succeeded atomic.Bool
	// fencePolls counts those that a sequencer has sent to other nodes since the cut.
	fencePolls atomic.Int64
}

type metaCut struct{ node, keptRange uint64 }

func newPeerFilter() *peerFilter { return &peerFilter{healed: make(chan struct{})} }

// depose drops the meta group's Raft messages from and to a node, and holds back what other sequencers say
// to it. It also drops the pre-votes of one range, which therefore keeps its leader.
func (f *peerFilter) depose(node, keptRange uint64) { f.cut.Store(&metaCut{node, keptRange}) }

// heal ends the only cut.
func (f *peerFilter) heal() {
	f.cut.Store(nil)
	close(f.healed)
}

// forward passes the calls to one address on to another, until the test ends.
func (f *peerFilter) forward(t *testing.T, from, to string) error {
	conn, err := grpc.NewClient(to, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return err
	}
	t.Cleanup(func() { _ = conn.Close() }) // it is closed only here
	l, err := net.Listen("tcp", from)
	if err != nil {
		return err
	}
	server := grpc.NewServer(append(transport.ServerOptions(), grpc.ForceServerCodec(rawCodec("raw")),
		grpc.UnknownServiceHandler(func(_ any, in grpc.ServerStream) error { return f.call(in, conn) }))...)
	t.Cleanup(server.Stop)
	go func() { _ = server.Serve(l) }() // it ends with Stop
	return nil
}

func (f *peerFilter) call(in grpc.ServerStream, conn *grpc.ClientConn) error {
	method, _ := grpc.MethodFromServerStream(in)
	md, _ := metadata.FromIncomingContext(in.Context())
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(in.Context(), md))
	defer cancel()
	codec := rawCodec("proto")
	if _, subtype, ok := strings.Cut(md.Get("content-type")[0], "+"); ok {
		codec = rawCodec(subtype)
	}
	out, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method, grpc.ForceCodec(codec), grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	var speaker atomic.Uint64 // in a conversation with a sequencer
	go func() {
		var m []byte
		for in.RecvMsg(&m) == nil {
			if cut := f.cut.Load(); cut != nil && method == "/hawser.transport/Frames" {
				m = f.filterFrame(cut, m)
			}
			if r := new(placementpb.ConverseRequest); method == placementpb.Sequencer_Converse_FullMethodName && proto.Unmarshal(m, r) == nil {
				speaker.CompareAndSwap(0, r.NodeId)
			}
			if out.SendMsg(&m) != nil {
				return // RecvMsg has the reason
			}
		}
		_ = out.CloseSend() // it never fails
	}()
	for {
		var m []byte
		if err := out.RecvMsg(&m); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if cut := f.cut.Load(); cut != nil && speaker.Load() == cut.node {
			select {
			case <-f.healed:
			case <-ctx.Done():
			}
		} else if cut != nil && speaker.Load() != 0 {
			f.countFencePolls(m)
		}
		if err := in.SendMsg(&m); err != nil {
			return err
		}
	}
}

func (f *peerFilter) countFencePolls(response []byte) {
	var r placementpb.ConverseResponse
	if proto.Unmarshal(response, &r) != nil {
		return
	}
	for _, encoded := range r.Messages {
		if m := new(placementpb.FromSequencer); proto.Unmarshal(encoded, m) == nil && m.GetFencePoll() != nil {
			f.fencePolls.Add(1)
		}
	}
}

// filterFrame returns a frame without the messages that the cut drops. range/transport/frame.go has the format.
func (f *peerFilter) filterFrame(c *metaCut, frame []byte) []byte {
	const header, trailer, numberFields, contextField, entriesField = 25, 4, 0xff, 1 << 9, 1 << 10
	concernsNode := binary.BigEndian.Uint64(frame[9:]) == c.node || binary.BigEndian.Uint64(frame[17:]) == c.node
	kept, rest := bytes.Clone(frame[:header]), frame[header:len(frame)-trailer]
	number := func() uint64 { // an entry's type is one byte below 128, and so reads as a varint
		v, n := binary.Uvarint(rest)
		rest = rest[n:]
		return v
	}
	skipBytes := func() {
		n := number()
		rest = rest[n:]
	}
	for len(rest) > 0 {
		message := rest
		group := number()
		kind := raftpb.MessageType(rest[0])
		rest = rest[1:]
		fields := number()
		for range bits.OnesCount64(fields & numberFields) {
			number()
		}
		if fields&contextField != 0 {
			skipBytes()
		}
		if fields&entriesField != 0 {
			for range number() {
				number() // type
				number() // term
				skipBytes()
			}
		}
		if group == durable.MetaGroupID && kind == raftpb.MsgApp && !concernsNode {
			f.succeeded.Store(true)
		}
		if drop := group == durable.MetaGroupID && concernsNode || group == c.keptRange && kind == raftpb.MsgPreVote; !drop {
			kept = append(kept, message[:len(message)-len(rest)]...)
		}
	}
	return binary.BigEndian.AppendUint32(kept, crc32.Checksum(kept, crc32.MakeTable(crc32.Castagnoli)))
}

// rawCodec passes messages on as bytes, under the name of the codec that made them.
type rawCodec string

func (c rawCodec) Name() string { return string(c) }

func (rawCodec) Marshal(v any) ([]byte, error) { return *v.(*[]byte), nil }

func (rawCodec) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = bytes.Clone(data)
	return nil
}
