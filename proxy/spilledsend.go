package proxy

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proxy/spill"
)

// spilledSender sends the responses that are in scratch files on the goroutines of their calls, so that no other
// call waits for the disk. Its interceptors must be the outermost, because they take the place of gRPC's sending.
type spilledSender struct {
	calls *calls
	codec encoding.CodecV2
}

// sentError ends a unary call whose response has been sent. gRPC adds no message after an error, and sends its status.
type sentError struct{}

func (sentError) Error() string              { return "proxy: the response has been sent" }
func (sentError) GRPCStatus() *status.Status { return status.New(codes.OK, "") }

func (s spilledSender) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	resp, err := s.calls.unary(ctx, req, info, handler)
	if err != nil || spill.Bytes(resp) == 0 {
		return resp, err
	}
	sender, found := spill.SenderOf(ctx)
	if !found {
		return resp, nil
	}
	if err := s.send(sender, resp); err != nil {
		return nil, err
	}
	return nil, sentError{}
}

func (s spilledSender) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	send := func(m any) error {
		if p, ok := m.(*packedResponse); ok && p.file != nil {
			if sender, found := spill.SenderOf(stream.Context()); found {
				return s.send(sender, p)
			}
		}
		return stream.SendMsg(m)
	}
	return s.calls.stream(srv, sendingStream{stream, send}, info, handler)
}

func (s spilledSender) send(sender spill.Sender, response any) error {
	message, err := s.codec.Marshal(response)
	if err != nil {
		return status.Errorf(codes.Internal, "hawser: cannot encode the response: %v", err)
	}
	return sender.Send(message)
}
