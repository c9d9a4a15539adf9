package remote

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ErrNotSent marks the error of a request that has not left this node, so that nobody can have
// acted on it.
var ErrNotSent = errors.New("remote: not sent")

// Peer carries the messages of rangepb.Ranges to one other node. Servers use gRPC; the simulation
// has its own network. A Peer makes no routing decision and has no timeouts.
//
// Only Invoke blocks. Each done callback runs exactly once, inline or later on any goroutine,
// and does not block. Cancelling a call that has no answer yet makes it fail.
type Peer interface {
	// Write sends a write. The error wraps ErrNotSent if the write has not left this node.
	Write(m *rangepb.WriteRequest, done func(*rangepb.WriteResponse, error)) PendingWrite
	// Latch requests a latch, with the errors of Write.
	Latch(m *rangepb.LatchRequest, done func(*rangepb.LatchResponse, error)) (cancel func())
	// Unlatch releases a latch, behind the requests for latches. It may be lost.
	Unlatch(m *rangepb.UnlatchRequest)
	// Call sends a request that is safe to repeat, and decodes the answer into out.
	Call(method string, in, out proto.Message, done func(error)) (cancel func())
	// Invoke is the blocking form of Call, for reads. Its errors are gRPC statuses.
	Invoke(ctx context.Context, method string, in, out proto.Message) error
	// Feeds opens a stream of feeds. After it opens, and after each kick, the stream sends
	// h.Requests. Neither Feeds nor kick calls h inline.
	Feeds(h FeedHandler) (kick func())
	// Close fails all calls and streams, including later ones.
	Close()
}

// PendingWrite is a write that waits for its answer.
type PendingWrite interface {
	// Withdraw fails the write with ErrNotSent if it has not left this node.
	Withdraw()
	// Cancel fails the write even if it has been sent.
	Cancel()
}

// FeedHandler is the client of one stream of feeds. No method blocks.
type FeedHandler interface {
	// Requests returns the subscriptions and cancellations that are not sent yet.
	Requests() []*rangepb.FeedsRequest
	// Receive takes the stream's messages, in order.
	Receive(*rangepb.FeedsResponse)
	// Ended is the last call.
	Ended(error)
}
