package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/proxy/remote"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
)

// peer implements remote.Peer. It carries the proxy's messages over the stream between two nodes
// to the other one's range/host server, and decides nothing.
type peer struct {
	from *peers
	to   *simNode
	// open are the calls and feeds in flight, by their numbers in from.calls.
	open   map[int]*exchange
	closed bool
}

// dial implements remote.Config.Dial.
func (p *peers) dial(nodeID uint64) remote.Peer {
	if p.n.w.pods == nil && nodeID >= firstProxy {
		panic(fmt.Sprintf("node %d dials the proxy %x, which has no peer port", p.n.index, nodeID))
	}
	return &peer{from: p, to: p.n.w.member(nodeID), open: map[int]*exchange{}}
}

func (p *peer) stream() *stream { return p.to.w.stream(p.from.n.index, p.to.index) }

// exchange is one call, or one stream of feeds, between two nodes.
type exchange struct {
	p  *peer
	id int
	// done is the caller's callback, nil once it has been called.
	done func(error)
	// server is the life of the node that serves it, nil before the request arrives. serverID is
	// its number there, and abandon is called if the caller leaves first.
	server   *peers
	serverID int
	abandon  func()
	// stopWatching is nil unless watchSilence has a timer.
	stopWatching func()
	// unread is the size of the events of a stream of feeds whose arrival the server has not heard of.
	unread int
}

// call is start for a request with one answer.
func (p *peer) call(request proto.Message, done func(error), serve func(*exchange)) *exchange {
	p.carries(request)
	x := p.start(done, func(x *exchange) {
		p.to.w.aimer.served(p.to, request)
		serve(x)
	})
	_, isPing := request.(*rangepb.PingRequest) // One waits for a silent node to return.
	if x.done != nil && !isPing && p.to.w.auditor != nil {
		x.watchSilence(0)
	}
	return x
}

// A call may outlast silenceLooks looks in a row between which its node has sent no response at all.
// That is an election timeout for a ping to fail, and one more for it to leave.
const silenceLooks, silencePause = 4, electionTimeout / 2

// watchSilence fails the run if the call keeps waiting for a node that is paused or cut off. Whatever it
// holds would be held until the connection ends. It counts looks, because the caller may be paused too.
func (x *exchange) watchSilence(silentLooks int) {
	from, to := x.p.from, x.p.to
	if silentLooks == silenceLooks {
		to.w.failed(fmt.Errorf("a call of server %d still waits for node %d, which has answered nothing for %v", from.n.index, to.index, silenceLooks*silencePause))
		return
	}
	before := from.responses[to.index]
	x.stopWatching = from.n.afterIn(from.life, silencePause, func() {
		switch {
		case x.done == nil:
		case from.responses[to.index] == before:
			x.watchSilence(silentLooks + 1)
		default:
			x.watchSilence(0)
		}
	})
}

// start begins an exchange. serve runs on the other node when the request arrives. Until this node
// notices that a connection is broken, what it sends is lost.
func (p *peer) start(done func(error), serve func(*exchange)) *exchange {
	x := &exchange{p: p}
	if p.closed || p.from.detach[p.to.index] == nil {
		done(errors.Join(remote.ErrNotSent, errBroken))
		return x
	}
	x.done, x.id = done, p.from.register(p.to.index, func() { x.end(errBroken) })
	p.open[x.id] = x
	x.request(func() {
		x.server = p.to.peers
		x.serverID = x.server.register(p.from.n.index, x.leave)
		serve(x)
	})
	return x
}

// request runs f on the other node, if the message arrives.
func (x *exchange) request(f func()) {
	to, life := x.p.to, x.p.to.life
	if x.p.from.alive() {
		x.p.stream().send(x.p.from.n.index, func() {
			if !to.down && to.life == life {
				f()
			}
		})
	}
}

// respond runs f on the caller's node, if the message arrives and the caller still waits.
func (x *exchange) respond(f func()) {
	if x.serving() {
		x.p.stream().respond(x.p.to.index, func() {
			x.p.from.responses[x.p.to.index]++
			if x.p.from.alive() && x.done != nil {
				f()
			}
		})
	}
}

func (x *exchange) serving() bool {
	return x.server != nil && x.server.alive() && x.server.calls[x.serverID] != nil
}

// answer sends the result, which is copied into out.
func (x *exchange) answer(out, result proto.Message, err error) {
	x.p.returns(result)
	x.respond(func() {
		if err == nil {
			proto.Merge(out, result)
		}
		x.end(err)
	})
	delete(x.server.calls, x.serverID)
}

// end tells the caller, once.
func (x *exchange) end(err error) {
	done := x.done
	if done == nil {
		return
	}
	x.done = nil
	if x.stopWatching != nil {
		x.stopWatching()
	}
	delete(x.p.from.calls, x.id)
	delete(x.p.open, x.id)
	done(err)
}

// leave ends the server's side: the caller has cancelled, or the connection is broken.
func (x *exchange) leave() {
	delete(x.server.calls, x.serverID)
	if x.abandon != nil {
		x.abandon()
	}
}

// Cancel implements remote.PendingWrite.
func (x *exchange) Cancel() {
	if x.done == nil {
		return
	}
	x.request(func() {
		if x.serving() {
			x.leave()
		}
	})
	x.end(context.Canceled)
}

// Withdraw implements remote.PendingWrite. A simulated write leaves at once.
func (*exchange) Withdraw() {}

// refuse answers with the error of a request that the server did not accept, if there is one.
func (x *exchange) refuse(err error) {
	if err != nil {
		x.answer(nil, nil, err)
	}
}

// Write implements remote.Peer.
func (p *peer) Write(m *rangepb.WriteRequest, done func(*rangepb.WriteResponse, error)) remote.PendingWrite {
	if m.Delegated {
		p.to.w.stats.Delegated++
	}
	out := &rangepb.WriteResponse{}
	return p.call(m, func(err error) { done(out, err) }, func(x *exchange) {
		x.refuse(p.to.core.Remote.StartWrite(0, proto.CloneOf(m), func(r rangeremote.WriteResult) {
			if a := r.Encode(); a.Malformed != "" {
				x.answer(nil, nil, status.Error(codes.InvalidArgument, a.Malformed))
			} else {
				x.answer(out, a.Answer, nil)
			}
		}))
	})
}

// Latch implements remote.Peer.
func (p *peer) Latch(m *rangepb.LatchRequest, done func(*rangepb.LatchResponse, error)) (cancel func()) {
	out := &rangepb.LatchResponse{}
	return p.call(m, func(err error) { done(out, err) }, func(x *exchange) {
		server := p.to.core.Remote
		x.abandon = func() { server.AbandonLatch(m) }
		x.refuse(server.StartLatch(proto.CloneOf(m), func(r *rangepb.LatchResponse) {
			if !m.WantHeads {
				x.answer(out, r, nil)
				return
			}
			p.to.w.arriveAt(p.to.index, p.to.w.time.now, func() { // not on the worker
				if x.serving() {
					server.AddHeads(m, r)
					x.answer(out, r, nil)
				}
			})
		}))
	}).Cancel
}

// Unlatch implements remote.Peer.
func (p *peer) Unlatch(m *rangepb.UnlatchRequest) {
	p.Call(rangepb.Ranges_Unlatch_FullMethodName, m, &rangepb.UnlatchResponse{}, func(error) {})
}

// Call implements remote.Peer.
func (p *peer) Call(method string, in, out proto.Message, done func(error)) (cancel func()) {
	p.to.w.diverger.sent(in)
	if prod, ok := in.(*rangepb.ProdRequest); ok && prod.Nudge {
		p.from.audit.nudged[prod.RangeId] = p.to.w.time.now
	}
	return p.call(in, done, func(x *exchange) {
		switch core := p.to.core; m := in.(type) {
		case *rangepb.AwaitRequest:
			x.refuse(core.Remote.StartAwait(m, func(r *rangepb.AwaitResponse) { x.answer(out, r, nil) }))
		case *rangepb.TransferLeaderRequest:
			x.refuse(core.Remote.StartTransfer(m, func(r *rangepb.TransferLeaderResponse) { x.answer(out, r, nil) }))
		case *rangepb.DepositRequest:
			x.refuse(core.Remote.StartDeposit(proto.CloneOf(m), func(r *rangepb.DepositResponse) {
				p.to.w.sightings.count(failedDeposit, r.Failure != "")
				x.answer(out, r, nil)
			}))
		case *placementpb.MeasureSpansRequest:
			resp, err := core.Policy.Meters.Meter.MeasureSpans(context.Background(), m)
			x.answer(out, resp, err)
		case *placementpb.MeasureHistoryRequest:
			resp, err := core.Policy.Meters.Meter.MeasureHistory(context.Background(), m)
			x.answer(out, resp, err)
		case *placementpb.LoadRequest:
			x.answer(out, core.NodeLoad(), nil)
		case *placementpb.OutagesRequest:
			resp, err := core.AnswerOutages(m)
			x.answer(out, resp, err)
		case *placementpb.HashReplicaRequest:
			p.to.serveHash(x, m, out)
		case *placementpb.MarkCorruptRequest:
			x.answer(out, &placementpb.MarkCorruptResponse{}, core.Integrity.Hasher.MarkCorrupt(m))
		case *placementpb.RecoveryCall:
			core.Ranges.Recover(proto.CloneOf(m), func(r *placementpb.RecoveryAnswer, err error) { x.answer(out, r, err) })
		default:
			result, err := p.to.handle(method, in)
			x.answer(out, result, err)
		}
	}).Cancel
}

// Invoke implements remote.Peer. The world has one thread, so a blocking read takes no time, except
// over slow links. It fails if the other node could not answer now.
func (p *peer) Invoke(_ context.Context, method string, in, out proto.Message) error {
	p.travel(p.from.n, p.to)
	if s := p.stream(); p.closed || !p.from.alive() || p.from.n.tasks.stopped || !s.up || s.blocked() || s.silentUntil > p.to.w.time.now || !p.to.up() {
		return status.Error(codes.Unavailable, errBroken.Error())
	}
	if method == rangepb.Ranges_Events_FullMethodName {
		p.to.w.stats.RemoteHistory++
	} else {
		p.to.w.stats.RemoteReads++
	}
	if read, ok := in.(interface{ GetPiece() *rangepb.PieceRef }); ok && p.to.w.blockingReads != nil {
		p.to.w.blockingReads[read.GetPiece().GetRangeId()]++
	}
	result, err := p.to.handle(method, in)
	p.carries(in)
	p.returns(result)
	defer p.travel(p.to, p.from.n)
	if err == nil {
		proto.Merge(out, result)
		p.from.n.readErasedHistory(in, out)
		if page, ok := out.(*rangepb.EventsResponse); ok {
			p.to.w.stats.HistoryPrevious += countPrevious(page.Events)
		}
	}
	return err
}

// handle runs a unary handler of the node's server that does not wait.
func (n *simNode) handle(method string, in proto.Message) (proto.Message, error) {
	service := &rangepb.Ranges_ServiceDesc
	for _, m := range service.Methods {
		if method == "/"+service.ServiceName+"/"+m.MethodName {
			result, err := m.Handler(n.core.Remote, context.Background(), func(to any) error {
				proto.Merge(to.(proto.Message), in)
				return nil
			}, nil)
			if err != nil {
				return nil, err
			}
			return result.(proto.Message), nil
		}
	}
	return nil, status.Error(codes.Unimplemented, method)
}

// Feeds implements remote.Peer.
func (p *peer) Feeds(h remote.FeedHandler) (kick func()) {
	var x *exchange
	var session rangeremote.FeedSession
	kick = p.from.soon(func() {
		if x == nil {
			x = p.start(h.Ended, func(x *exchange) {
				subscriber := rangeremote.Subscriber{Name: placementpb.NodeID(p.from.n.id()).String(), Member: p.from.n.proxy == nil}
				session = p.to.core.Remote.OpenFeeds(subscriber, x.server.soon(func() { x.flush(session, h) }))
				x.abandon = session.Close
			})
		}
		if x.done == nil {
			return
		}
		requests := h.Requests()
		for _, m := range requests {
			p.carries(m)
		}
		x.request(func() {
			for _, m := range requests {
				if x.serving() {
					p.to.w.failedIf(session.Subscribe(m))
				}
			}
		})
	})
	kick()
	return kick
}

// flush sends what the feeds of a session have, as far as the stream's window allows.
func (x *exchange) flush(session rangeremote.FeedSession, h remote.FeedHandler) {
	w := x.p.to.w
	window := w.opt.thresholds.feedWindow()
	for x.serving() && (window == 0 || x.unread < window) {
		out := session.Next()
		if len(out) == 0 {
			return
		}
		for _, m := range out {
			m = proto.CloneOf(m)
			size := len(m.GetChunk().GetEvents())
			x.unread += size
			if x.p.to.core.Remote.FeedPressure(m.RangeId) > 0 {
				w.stats.FedUnderPressure++
			}
			x.p.returns(m)
			x.respond(func() {
				w.stats.Fed++
				w.stats.FedPrevious += countPrevious(m.GetChunk().GetEvents())
				if m.GetChunk().GetSkipped() {
					w.stats.FedSkips++
				}
				if m.GetChunk() == nil || !w.merger.withholds(x.p.from.n, m.RangeId) {
					h.Receive(m)
				}
				if window > 0 && size > 0 {
					x.request(func() {
						x.p.to.after(w.opt.thresholds.feedWindowDelay, func() {
							x.unread -= size
							x.flush(session, h)
						})
					})
				}
			})
		}
	}
}

// countPrevious returns how many packed events carry their previous version.
func countPrevious(packed []byte) (n int) {
	events, _ := rangewire.DecodeEvents(packed) // the receiver reports an error
	for i := range events {
		if events[i].PrevKv != nil {
			n++
		}
	}
	return n
}

// soon returns a function that has f run as a step of its own, once for all calls until then.
func (p *peers) soon(f func()) func() {
	due := false
	return func() {
		if !due {
			due = true
			p.n.afterIn(p.life, 0, func() {
				due = false
				f()
			})
		}
	}
}

// Close implements remote.Peer.
func (p *peer) Close() {
	p.closed = true
	if !p.from.alive() {
		return // nobody hears of a dead node's calls
	}
	for _, id := range slices.Sorted(maps.Keys(p.open)) {
		if x := p.open[id]; x != nil {
			x.Cancel()
		}
	}
}
