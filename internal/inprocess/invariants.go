package inprocess

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// verifyContext checks that a handler sees what a connection would show it: the metadata that the caller
// sends, the caller's deadline, and the endpoint's own peer.
func (d *direct) verifyContext(handler, caller context.Context) {
	sent, _ := metadata.FromOutgoingContext(caller)
	received, _ := metadata.FromIncomingContext(handler)
	if !maps.EqualFunc(sent, received, slices.Equal) { // The values may be secrets.
		invariants.Failf("direct: the handler gets other metadata than the caller sends: %q and %q", slices.Sorted(maps.Keys(received)), slices.Sorted(maps.Keys(sent)))
	}
	want, limited := caller.Deadline()
	if got, _ := handler.Deadline(); limited && !got.Equal(want) {
		invariants.Failf("direct: the handler has the deadline %v, and the caller %v", got, want)
	}
	own, _ := peer.FromContext(d.server.Context)
	if got, _ := peer.FromContext(handler); got != own {
		invariants.Failf("direct: the handler has the peer %v, and the endpoint %v", got, own)
	}
}
