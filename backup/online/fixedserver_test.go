package online

import (
	"context"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// fixedServer answers every Backup call with one response, and any other call with an empty one.
type fixedServer struct {
	grpc.ClientStream
	response *adminpb.BackupResponse
	sent     bool
}

func (*fixedServer) Invoke(context.Context, string, any, any, ...grpc.CallOption) error { return nil }
func (*fixedServer) SendMsg(any) error                                                  { return nil }
func (*fixedServer) CloseSend() error                                                   { return nil }

func (s *fixedServer) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	s.sent = false
	return s, nil
}

func (s *fixedServer) RecvMsg(m any) error {
	if s.sent {
		return io.EOF
	}
	s.sent = true
	proto.Merge(m.(proto.Message), s.response)
	return nil
}
