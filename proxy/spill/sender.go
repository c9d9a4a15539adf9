package spill

import (
	"context"
	"encoding/binary"
	"reflect"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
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
// not read. After an error the message is incomplete, and the call must end.
func (s Sender) Send(message mem.BufferSlice) error {
	defer message.Free()
	prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(message.Len()))
	for _, buffer := range message {
		data := buffer.ReadOnlyData()
		if b, ok := buffer.(*block); ok && b.source.failed.Load() {
			return errLost
		}
		if err := s.put(prefix, data); err != nil {
			return err
		}
		prefix = nil
	}
	return nil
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
