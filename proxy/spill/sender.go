package spill

import (
	"context"
	"encoding/binary"
	"errors"
	"reflect"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/mvcc"
)

var errLost = status.Error(codes.Unavailable, "hawser: the rest of the response is lost: its scratch file was discarded, or its keys cannot be read again; try again")

// Sender writes a message to a call's HTTP/2 stream in pieces, and reads each piece on the caller's goroutine.
//
// gRPC has one writer for each connection. If it got the whole message, that writer would read the file, and
// every call on the connection would wait for the disk. gRPC's API has no way to send part of a message, so
// a Sender uses the Write method of the transport's stream. Only reflection can call that, because one of its
// parameters has an internal type.
type Sender struct{ write reflect.Value }

// SenderOf returns the Sender of a call. It finds none for a call within the process, or with a release of
// gRPC whose streams differ. The buffers of the message can then be sent in the usual way.
func SenderOf(call context.Context) (_ Sender, found bool) {
	stream := grpc.ServerTransportStreamFromContext(call)
	if stream == nil {
		return Sender{}, false
	}
	write := reflect.ValueOf(stream).MethodByName("Write")
	if !write.IsValid() {
		return Sender{}, false
	}
	t := write.Type()
	found = t.NumIn() == 3 && t.In(0) == reflect.TypeFor[[]byte]() && t.In(1) == reflect.TypeFor[mem.BufferSlice]() &&
		t.In(2).Kind() == reflect.Pointer && t.NumOut() == 1 && t.Out(0) == reflect.TypeFor[error]()
	return Sender{write}, found
}

// Send sends a result of Encode or Buffers without compression, and frees it. It waits while the client does
// not read. After an error the message lacks rows, and the call must end with that error.
func (s Sender) Send(message mem.BufferSlice) error {
	defer message.Free()
	rest := message.Len()
	prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(rest))
	for _, buffer := range message {
		data, readErr := dataOf(buffer)
		if err := s.put(prefix, data); err != nil {
			return err
		}
		prefix = nil
		rest -= len(data)
		if readErr != nil {
			return s.abort(rest, readErr)
		}
	}
	return nil
}

// dataOf returns the data of a buffer, or as much of it as precedes an error.
func dataOf(buffer mem.Buffer) ([]byte, error) {
	if b, ok := buffer.(*block); ok {
		return b.read()
	}
	return buffer.ReadOnlyData(), nil
}

// abort ends a message whose last bytes cannot be read, and returns the status of its call. gRPC's client reports
// that status only after a message that it can decode. A replay fails between two rows, so padding can stand for the rest.
func (s Sender) abort(rest int, cause error) error {
	if _, betweenRows := errors.AsType[*ReplayError](cause); !betweenRows {
		return errLost
	}
	for rest > 0 {
		field := padding(rest)
		if err := s.put(nil, field); err != nil {
			return err
		}
		rest -= len(field)
	}
	if errors.Is(cause, mvcc.ErrCompacted) {
		return rpctypes.ErrGRPCCompacted
	}
	return errLost
}

// padding returns the first of some unknown fields that take so many bytes together, which must be at least two.
func padding(bytes int) []byte {
	const (
		unknownField = 15
		// The tag and the length take two bytes of a short field, and three of a long one.
		shortBytes, longBytes = 128, 16 << 10
	)
	content := bytes - 2
	switch {
	case bytes >= longBytes+2:
		content = longBytes - 3
	case bytes > shortBytes:
		content = shortBytes / 2
	}
	return protowire.AppendBytes(protowire.AppendTag(nil, unknownField, protowire.BytesType), make([]byte, content))
}

// put queues bytes for the connection's writer.
func (s Sender) put(prefix, data []byte) error {
	options := reflect.New(s.write.Type().In(2).Elem())
	results := s.write.Call([]reflect.Value{reflect.ValueOf(prefix), reflect.ValueOf(mem.BufferSlice{mem.SliceBuffer(data)}), options})
	err, _ := results[0].Interface().(error)
	if _, isStatus := status.FromError(err); !isStatus {
		return status.Error(codes.Unavailable, err.Error())
	}
	return err
}
