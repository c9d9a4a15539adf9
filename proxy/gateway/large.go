package gateway

import (
	"context"
	"net/http"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

func nameSlot(_ context.Context, r *http.Request) metadata.MD {
	return exchangeOf(r.Context()).slot.Metadata()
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
