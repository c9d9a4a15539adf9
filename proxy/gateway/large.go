package gateway

import (
	"context"
	"io"
	"net/http"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/proxy/internal/largejson"
)

func nameSlot(_ context.Context, r *http.Request) metadata.MD {
	return exchangeOf(r.Context()).slot.Metadata()
}

// Adopt takes what the response to one of the gateway's unary calls holds. file, which may be nil, has the rows
// of its placeholders, and is read as their JSON is written. release is called when the request has ended.
func (g *Gateway) Adopt(call context.Context, file io.ReaderAt, release func()) {
	largejson.Adopt(call, file, release)
}

// prepareAnswer returns what the marshaler gets. For a large
// response that is an empty message, whose JSON answerWriter replaces.
func prepareAnswer(ctx context.Context, m proto.Message) (any, error) {
	x := exchangeOf(ctx)
	large := x.slot.Take(m)
	if large == nil {
		return m, nil
	}
	x.answer.large = large
	return new(emptypb.Empty), nil
}
