package peernet

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/range/peernet/route"
)

// Probes have a connection of their own, so that no bulk data delays them. A probe is an 8-bit
// count and as many 64-bit node IDs, which it asks about. Its answer is a 16-bit count and the IDs
// that the peer reaches.

// keepRoutes drives the route table and the sessions' watchdogs.
func (n *Network) keepRoutes() {
	beat := n.cfg.Grid.Beat(time.Now(), n.tick)
	timer := time.NewTimer(time.Until(beat.Next()))
	defer timer.Stop()
	relayed := make(map[uint64]bool)
	var excused time.Duration // for how long the table has had no tick
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-timer.C:
		}
		beat.Advance(time.Now())
		timer.Reset(time.Until(beat.Next()))
		n.mu.Lock()
		n.peerCount.Store(int64(len(n.peers)))
		if excused += n.tick; excused <= n.tickDelay() {
			n.mu.Unlock()
			continue
		}
		var changes []route.Change
		if excused > n.cfg.Slack() { // bounded, also if large writes never end
			for id, p := range n.peers {
				n.table.Observe(id, p.activity.take())
			}
			changes, excused = n.table.Tick(), 0
			// The watchdogs share the table's ticks, which slow down during large writes and when CPU is short.
			for _, s := range n.sessions {
				s.watchdog.tick(s)
			}
		}
		for _, c := range changes {
			if c.From.Via != c.To.Via {
				n.peers[c.Peer].reroute(c.To.Via)
			}
		}
		for _, id := range n.table.Probes() {
			background.Wake(n.peers[id].due)
		}
		n.mu.Unlock()
		for _, c := range changes {
			n.announce(c, relayed)
		}
	}
}

// announce logs a change, and keeps the set of the peers that were relayed since their last direct route.
func (n *Network) announce(c route.Change, relayed map[uint64]bool) {
	peer := zap.String("peer", fmt.Sprintf("%x", c.Peer))
	switch {
	case c.To.Kind == route.Relayed:
		relayed[c.Peer] = true
		n.cfg.Logger.Warn("a peer does not answer directly, so its traffic is relayed; check the network between the two nodes",
			peer, zap.String("relay", fmt.Sprintf("%x", c.To.Via)))
	case relayed[c.Peer] && c.To.Kind == route.Direct:
		delete(relayed, c.Peer)
		n.cfg.Logger.Info("a peer answers directly again, so its traffic is no longer relayed", peer)
	case c.From.Kind == route.Relayed:
		n.cfg.Logger.Warn("a peer is no longer reachable through a relay; check that it runs", peer)
	}
}

// keepProbing keeps a connection for probes to a peer until ctx ends.
func (n *Network) keepProbing(ctx context.Context, p *peer) {
	connectedBefore := false
	for pause := n.tick; ctx.Err() == nil; pause = n.longer(pause) {
		next, certificates := time.After(pause), n.cfg.TLS.Current()
		if conn, err := n.dialProbes(ctx, p); err == nil {
			n.mu.Lock()
			// The peer may have a new address, or the streams may wait for TCP's next retransmission.
			if connectedBefore && p.path.via == 0 {
				p.reroute(0)
			}
			n.mu.Unlock()
			connectedBefore, pause = true, 0
			stop := closeWith(certificates, conn)
			n.probe(ctx, p, conn)
			stop()
		}
		select {
		case <-ctx.Done():
		case <-p.seen:
		case <-next:
		}
	}
}

// longer returns the next pause between failing attempts.
func (n *Network) longer(pause time.Duration) time.Duration {
	return expbackoff.NextPause(pause, n.tick, route.TicksPerElection*n.tick)
}

func (n *Network) dialProbes(ctx context.Context, p *peer) (net.Conn, error) {
	ctx, cancel := n.beginDial(ctx, p)
	defer cancel()
	conn, e, err := n.dialAny(ctx, n.endpointsOf(p), p.patience)
	if err != nil {
		return nil, err
	}
	h := hello{Purpose: purposeProbe, To: p.id}
	if n.cfg.NodeID == 0 {
		h.Purpose = purposeProxyProbe
	}
	if err := n.greet(ctx, conn, h); err != nil {
		// A server without this protocol may be an older release, or no member at all.
		n.prefer(p, e, 1)
		return nil, err
	}
	n.prefer(p, e, 0)
	return conn, nil
}

// probe sends a probe on conn at once and whenever one is due, and records the answers, until conn
// fails or leaves a probe unanswered.
func (n *Network) probe(ctx context.Context, p *peer, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	closeWith(ctx, conn)
	var (
		sending sync.WaitGroup
		waiting atomic.Bool // the read deadline is set
	)
	defer sending.Wait()
	defer cancel()
	sending.Go(func() {
		for ctx.Err() == nil {
			if !waiting.Swap(true) {
				tick := n.tick<<p.patience.Doublings() + n.lag()
				_ = conn.SetReadDeadline(time.Now().Add(route.TicksPerElection*tick + n.cfg.Slack())) // fails only if reading does
			}
			n.mu.Lock()
			sought := n.table.Sought()
			n.mu.Unlock()
			if _, err := conn.Write(appendIDs([]byte{byte(len(sought))}, sought)); err != nil {
				return // reading fails, too
			}
			background.WaitFor(ctx, p.due)
		}
	})
	for reader := bufio.NewReader(conn); ; {
		reaches, err := readIDs[uint16](reader)
		_ = conn.SetReadDeadline(time.Time{}) // fails only if reading does
		waiting.Store(false)
		if errors.Is(err, os.ErrDeadlineExceeded) && p.patience.Handshakes.Load() > 0 {
			p.patience.TimedOut(p.patience.Doublings())
		}
		n.mu.Lock()
		if err != nil {
			n.table.Disconnected(p.id)
			n.mu.Unlock()
			return
		}
		n.table.Answered(p.id, reaches)
		n.mu.Unlock()
	}
}

func appendIDs(b []byte, ids []uint64) []byte {
	for _, id := range ids {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	return b
}

// readIDs reads a count of type T and as many node IDs.
func readIDs[T uint8 | uint16](r io.Reader) ([]uint64, error) {
	var count T
	if err := binary.Read(r, binary.BigEndian, &count); err != nil {
		return nil, err
	}
	ids := make([]uint64, count)
	return ids, binary.Read(r, binary.BigEndian, ids)
}

// answerProbes answers the probes of a peer until conn fails, and those of a proxy while this node relays it.
func (n *Network) answerProbes(from *peer, conn net.Conn) error {
	defer closeWith(from.ctx, conn)()
	if err := reply(conn, accepted); err != nil {
		return err
	}
	background.Wake(from.seen)
	var answer []byte
	for reader := bufio.NewReader(conn); ; {
		sought, err := readIDs[uint8](reader)
		if err != nil {
			return err
		}
		n.mu.Lock()
		ids, probeNow := n.table.Asked(sought)
		for _, id := range probeNow {
			background.Wake(n.peers[id].due)
		}
		n.mu.Unlock()
		answer = appendIDs(binary.BigEndian.AppendUint16(answer[:0], uint16(len(ids))), ids)
		if _, err := conn.Write(answer); err != nil {
			return err
		}
	}
}
