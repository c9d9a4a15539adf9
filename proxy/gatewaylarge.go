package proxy

import (
	"context"
	"io"
	"net"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// The gateway's calls pass large responses by reference, with the memory or the file that they hold. So a response
// needs no more of either than over gRPC. These interceptors must be the outermost: the others must see the real response.
// They count the bytes that the codec does not see.

// copiesResponses reports whether the caller is within the process, and would get a second copy of a large response.
func copiesResponses(ctx context.Context) bool {
	return connectionOf(ctx) == nil && origin.Network(ctx) != origin.Gateway
}

func (g *jsonGateway) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	resp, err := g.calls.unary(ctx, req, info, handler)
	if err != nil {
		return nil, err
	}
	m := resp.(proto.Message)
	size := proto.Size(m)
	share := g.calls.Router.Responses().Attached(resp)
	if share == nil && size < spill.MinJSONBytes {
		return resp, nil
	}
	g.calls.Metrics.sentBytes.Add(float64(size + spill.Bytes(resp)))
	if share == nil {
		return spill.PassJSON(ctx, m, nil, func() {}), nil
	}
	return spill.PassJSON(ctx, m, share.File(), share.Release), nil
}

func (g *jsonGateway) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	return g.calls.stream(srv, sendingStream{stream, func(m any) error { return g.send(stream, m) }}, info, handler)
}

func (g *jsonGateway) send(stream grpc.ServerStream, m any) error {
	if p, ok := m.(*packedResponse); ok {
		return g.sendPacked(stream, p)
	}
	size := proto.Size(m.(proto.Message))
	if share := g.calls.Router.Responses().Attached(m); share != nil {
		defer share.Release()
	} else if size < spill.MinJSONBytes {
		return stream.SendMsg(m)
	}
	g.calls.Metrics.sentBytes.Add(float64(size))
	return spill.SendJSON(stream, m.(proto.Message), nil)
}

func (g *jsonGateway) sendPacked(stream grpc.ServerStream, p *packedResponse) error {
	size := p.size()
	if p.share != nil {
		defer p.share.Release()
	} else if size < spill.MinJSONBytes {
		return stream.SendMsg(p)
	}
	frame := new(pb.WatchResponse)
	if err := proto.Unmarshal(p.frame, frame); err != nil {
		return err
	}
	g.calls.Metrics.sentBytes.Add(float64(size))
	return spill.SendJSON(stream, frame, func() io.Reader {
		if p.file != nil {
			return io.NewSectionReader(p.file, 0, p.fileBytes)
		}
		var events net.Buffers
		for _, b := range p.events {
			events = append(events, b)
		}
		return &events
	})
}
