package inspect

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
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
// cannot be read. It returns once each of them has stored the event or has failed, because the end of the
// process would cancel the calls.
func (x *Inspector) announce(kind, what string) {
	ctx, cancel := context.WithTimeout(context.Background(), answerTimeout)
	defer cancel()
	meters, name := x.cfg.Meters, shortName(x.cfg.Name)
	if x.cfg.Standalone {
		name = fmt.Sprintf("Proxy %q (%x)", name, meters.NodeID)
	}
	e := &adminpb.ClusterEvent{UnixMs: x.cfg.Date().UnixMilli(), Kind: kind, NodeId: meters.NodeID, Message: name + " " + what + "."}
	var calls sync.WaitGroup
	for _, witness := range x.witnesses() {
		calls.Add(1)
		meters.Call(witness, adminpb.Inspection_Announce_FullMethodName, &adminpb.AnnounceRequest{ClusterId: meters.ClusterID, Event: e},
			&adminpb.AnnounceResponse{}, answerTimeout, func(error) { calls.Done() })
	}
	if !x.cfg.Standalone {
		background.WaitFor(ctx, x.cfg.Events.add(e))
	}
	calls.Wait()
}

// witnesses returns the members that this server tells of its start or stop. Those that it has not seen start
// come last: just after a bootstrap they run all the same.
func (x *Inspector) witnesses() []uint64 {
	var started, others []uint64
	for _, m := range x.cfg.Members() {
		switch {
		case m.NodeId == x.cfg.Meters.NodeID:
		case m.Started():
			started = append(started, m.NodeId)
		default:
			others = append(others, m.NodeId)
		}
	}
	all := slices.Concat(started, others)
	return all[:min(len(all), maxWitnesses)]
}
