package spill

import (
	"bytes"
	"context"
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

// The code in json*.go takes large responses from the services to the JSON gateway, and writes their JSON in pieces.
//
// A response that crossed the gateway's gRPC connection would be in memory several times. So it is passed by
// reference, through the slot of its HTTP request, and gRPC carries a stand-in that keeps its place in the call.

// MinJSONBytes is the size from which a response is large.
const MinJSONBytes = 64 << 10

// JSONAnswer is a response whose JSON is never in memory as a whole.
type JSONAnswer struct {
	message proto.Message
	// file has the rows of the message's placeholders. It may be nil.
	file io.ReaderAt
	// events, unless nil, reads the events of a WatchResponse in wire format.
	events func() io.Reader
	// done is nil unless a sender waits.
	done chan struct{}
}

// Done says that the answer is no longer needed. Call it once.
func (a *JSONAnswer) Done() {
	if a.done != nil {
		close(a.done)
	}
}

// JSONSlot is where the services leave things for one HTTP request.
type JSONSlot struct {
	id      string
	request context.Context
	// passed is the response that the next stand-in is for, or nil.
	passed atomic.Pointer[JSONAnswer]
}

// slots has those of all gateways of the process, by id.
var (
	slots  sync.Map
	lastID atomic.Uint64
)

// slotHeader is the metadata whose last value is the id of a call's slot.
const slotHeader = "hawser-gateway-exchange"

// OpenSlot returns the slot of a request, which the caller closes.
func OpenSlot(request context.Context) *JSONSlot {
	s := &JSONSlot{id: strconv.FormatUint(lastID.Add(1), 10), request: request}
	slots.Store(s.id, s)
	return s
}

// Close forgets the slot.
func (s *JSONSlot) Close() { slots.Delete(s.id) }

// Metadata must come last in that of the request's calls.
func (s *JSONSlot) Metadata() metadata.MD { return metadata.MD{slotHeader: {s.id}} }

// slotOf returns the slot of a gateway's call, or nil if its request has ended.
func slotOf(call context.Context) *JSONSlot {
	ids := metadata.ValueFromIncomingContext(call, slotHeader)
	found, _ := slots.Load(ids[len(ids)-1])
	s, _ := found.(*JSONSlot)
	return s
}

// standInField is the content of a stand-in: a field that no response has.
var standInField = protowire.AppendVarint(protowire.AppendTag(nil, protowire.MaxValidNumber, protowire.VarintType), 0)

// pass leaves an answer in the slot of a call, and returns its stand-in.
func pass(call context.Context, a *JSONAnswer) proto.Message {
	if s := slotOf(call); s != nil {
		s.passed.Store(a)
	}
	standIn := new(emptypb.Empty)
	standIn.ProtoReflect().SetUnknown(standInField)
	return standIn
}

// PassJSON takes the response to a gateway's unary call, and returns the message to send in its place. file, which
// may be nil, has the rows of its placeholders. release is called when the request has ended.
func PassJSON(call context.Context, response proto.Message, file io.ReaderAt, release func()) proto.Message {
	if s := slotOf(call); s != nil {
		context.AfterFunc(s.request, release)
	} else {
		release()
	}
	return pass(call, &JSONAnswer{message: response, file: file})
}

// SendJSON is SendMsg for a gateway's stream, and returns when the response has been written. events, unless nil,
// returns a new reader of the events of a WatchResponse, in wire format. The response then has none.
func SendJSON(stream grpc.ServerStream, response proto.Message, events func() io.Reader) error {
	call := stream.Context()
	done := make(chan struct{})
	if err := stream.SendMsg(pass(call, &JSONAnswer{message: response, events: events, done: done})); err != nil {
		return err
	}
	select {
	case <-done:
		return nil
	case <-call.Done():
		return call.Err()
	}
}

// Take returns the answer for a message that the gateway has received, or nil if the message is small and complete.
func (s *JSONSlot) Take(received proto.Message) *JSONAnswer {
	switch {
	case bytes.Equal(received.ProtoReflect().GetUnknown(), standInField):
		return s.passed.Swap(nil)
	case proto.Size(received) >= MinJSONBytes:
		return &JSONAnswer{message: received}
	}
	return nil
}

// connKey is the key of a request's net.Conn in its context.
type connKey struct{}

// WithConn is the ConnContext that the gateway's http.Server must have.
func WithConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// ConnOf returns the connection of a request, or nil.
func ConnOf(request context.Context) net.Conn {
	c, _ := request.Value(connKey{}).(net.Conn)
	return c
}
