package inspect

import (
	"fmt"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// maxWitnesses is how many other members are told of a start or a stop.
const maxWitnesses = 4

func isAnnounced(e *adminpb.ClusterEvent) bool { return e.GetKind() == start || e.GetKind() == stop }

// Started logs that this server has begun to serve clients. It may block for answerTimeout.
func (x *Inspector) Started() { x.announce(start, "started, with release "+x.cfg.Release) }

// Stopping logs that this server has finished its clients' requests, and stops without a fault. It may block for answerTimeout.
func (x *Inspector) Stopping() { x.announce(stop, "stopped cleanly") }

// announce logs an event of this server, and tells other members: a proxy has no log, and that of a stopped member
// cannot be read. It returns once one of them has the event, or all have failed.
func (x *Inspector) announce(kind, what string) {
	meters, name := x.cfg.Meters, shortName(x.cfg.Name)
	if x.cfg.Standalone {
		name = fmt.Sprintf("Proxy %q (%x)", name, meters.NodeID)
	}
	e := &adminpb.ClusterEvent{UnixMs: x.cfg.Date().UnixMilli(), Kind: kind, NodeId: meters.NodeID, Message: name + " " + what + "."}
	if !x.cfg.Standalone {
		x.cfg.Events.add(e)
	}
	answers, asked := make(chan error, maxWitnesses), 0
	for _, m := range x.cfg.Members() {
		if asked < maxWitnesses && m.NodeId != meters.NodeID && m.Started() {
			asked++
			meters.Call(m.NodeId, adminpb.Inspection_Announce_FullMethodName, &adminpb.AnnounceRequest{ClusterId: meters.ClusterID, Event: e},
				&adminpb.AnnounceResponse{}, answerTimeout, func(err error) { answers <- err })
		}
	}
	for asked > 0 && <-answers != nil {
		asked--
	}
}
