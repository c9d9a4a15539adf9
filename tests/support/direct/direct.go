// Package direct connects a client of the sequencer to a placement service in the same process.
package direct

import (
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Link is the client.Link of a node without peers.
type Link struct{ *placement.Service }

// Send gives a message to the service at once, so there is none to recall.
func (l Link) Send(m *placementpb.ToSequencer) (recall func() bool) {
	l.Receive(m)
	return nil
}

// Probe does nothing, because such a node has no other voter to ask.
func (Link) Probe(uint64, *placementpb.ToSequencer) {}
