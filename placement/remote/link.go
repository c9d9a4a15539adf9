package remote

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// LinkConfig says what a Link is made of.
type LinkConfig struct {
	ClusterID, NodeID uint64
	// Local is the placement service of this node; nil if other nodes carry the meta group.
	Local Service
	// Proxy: the client is a standalone proxy, not a member.
	Proxy bool
	// Others are the other nodes that carry it.
	Others []uint64
	// Conn returns the connection to a node. It does not block.
	Conn func(nodeID uint64) (grpc.ClientConnInterface, error)
	// MaxQueuedBytes bounds what waits for one node. Default 64 MiB.
	MaxQueuedBytes int
	// MinBackoff and MaxBackoff are the pauses between attempts to open a stream that is
	// refused, or has ended. That its connection is there is waited for. Defaults 50 ms and
	// 1 s.
	MinBackoff, MaxBackoff time.Duration
	// Pacer gives the senders their turns.
	Pacer  *batching.Pacer
	Logger *zap.Logger
}

// Client is what a Link needs of a client.Client.
type Client interface {
	Deliver(*placementpb.FromSequencer)
	// Start begins a new session.
	Start()
}

// Link is the way to the sequencer, on whichever node it is. It implements client.Link;
// its methods are safe for concurrent use and do not block.
//
// What it is given is lost if there is no stream to the sequencer, and when a stream
// breaks. It is never lost alone: the stream ends there, then the client begins a new
// session, and only then is there another stream to the node. So nothing of a session
// comes after a gap, and no call waits for an answer that was lost:
//
//   - While the sequencer is not reached, the subscription that begins the session is lost,
//     too. Whichever sequencer is reached next says hello, and the client subscribes again.
//   - If the sequencer has moved, the new one says hello to all nodes, in a higher epoch.
type Link struct {
	cfg    LinkConfig
	client Client
	inbox  *inbox
	detach func()

	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu struct {
		sync.RWMutex
		// followed is the node from which the highest epoch was heard, 0 before any was.
		followed, epoch uint64
		// streams that are open, by node.
		streams map[uint64]*outgoing
		// kept ends the goroutine that keeps a stream to each other node. It is nil before Begin.
		kept map[uint64]context.CancelFunc
	}
}

// outgoing is a stream to another node.
type outgoing struct {
	*queue
	cancel context.CancelFunc
	// id names the conversation in riders.
	id       uint64
	arrivals arrivals
}

// NewLink returns a link that is not connected.
func NewLink(cfg LinkConfig) *Link {
	cfg.MaxQueuedBytes = cmp.Or(cfg.MaxQueuedBytes, defaultMaxQueued)
	cfg.MinBackoff, cfg.MaxBackoff = cmp.Or(cfg.MinBackoff, 50*time.Millisecond), cmp.Or(cfg.MaxBackoff, time.Second)
	l := &Link{cfg: cfg}
	l.inbox = newInbox(cfg.NodeID, l.deliver)
	l.ctx, l.stop = context.WithCancel(context.Background())
	l.mu.streams = map[uint64]*outgoing{}
	return l
}

// Begin connects the client, which is told from now on what the sequencer says to the
// node.
func (l *Link) Begin(c Client) {
	l.client = c
	if l.cfg.Local != nil {
		l.detach = l.cfg.Local.Attach(l.cfg.NodeID, l.inbox.post)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.kept = map[uint64]context.CancelFunc{}
	l.keepOthersLocked()
}

// SetOthers replaces LinkConfig.Others. A node that was left out must never come back.
func (l *Link) SetOthers(nodes []uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cfg.Others = nodes
	if l.mu.kept != nil && l.ctx.Err() == nil {
		l.keepOthersLocked()
	}
}

func (l *Link) keepOthersLocked() {
	for node, stop := range l.mu.kept { // in any order
		if !slices.Contains(l.cfg.Others, node) {
			stop()
			delete(l.mu.kept, node)
		}
	}
	for _, node := range l.cfg.Others {
		if l.mu.kept[node] == nil {
			ctx, stop := context.WithCancel(l.ctx)
			l.mu.kept[node] = stop
			l.running.Go(func() { l.keep(ctx, node) })
		}
	}
}

// Stop ends all streams and waits for them.
func (l *Link) Stop() {
	l.mu.Lock()
	l.stop()
	l.mu.Unlock()
	if l.detach != nil {
		l.detach()
	}
	l.running.Wait()
}

// Send implements client.Link.
func (l *Link) Send(m *placementpb.ToSequencer) (recall func() bool) {
	l.mu.RLock()
	followed := l.mu.followed
	to := l.mu.streams[followed]
	l.mu.RUnlock()
	switch {
	case followed == l.cfg.NodeID:
		l.cfg.Local.Receive(m)
	case to != nil:
		if at, ok := to.add(m, true); ok {
			return func() bool { return to.recall(at) }
		}
		to.cancel() // keep begins the new session
	}
	return nil
}

// Probe implements client.Link.
func (l *Link) Probe(nodeID uint64, m *placementpb.ToSequencer) {
	l.mu.RLock()
	to := l.mu.streams[nodeID]
	l.mu.RUnlock()
	if to != nil {
		to.addProbe(m)
	}
}

// Query implements Link: it is answered at once if the sequencer is on this node.
func (l *Link) Query(nodeID, session, permit uint64, ranges []*placementpb.RangeEpoch, marks []int64) (revision, compacted int64, ok bool) {
	if followed, _ := l.Followed(); followed != l.cfg.NodeID {
		return 0, 0, false
	}
	return l.cfg.Local.Query(nodeID, session, permit, ranges, marks)
}

// Followed returns the node whose sequencer is followed, and its epoch; 0 before one was
// heard. The node may be gone.
func (l *Link) Followed() (nodeID, epoch uint64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.mu.followed, l.mu.epoch
}

// deliver tells the client what the placement service of a node says. The inbox calls it,
// one message at a time.
func (l *Link) deliver(from uint64, m *placementpb.FromSequencer) {
	if m.ClusterId != l.cfg.ClusterID {
		return
	}
	if _, epoch := l.Followed(); m.Epoch > epoch {
		l.mu.Lock()
		l.mu.epoch, l.mu.followed = m.Epoch, from
		l.mu.Unlock()
		l.cfg.Logger.Info("following a new sequencer", zap.Stringer("node", placementpb.NodeID(from)), zap.Uint64("epoch", m.Epoch))
	}
	l.client.Deliver(m)
}

// keep has a stream to a node until ctx ends.
func (l *Link) keep(ctx context.Context, node uint64) {
	pause, told := l.cfg.MinBackoff, ""
	for {
		open, err := l.converse(ctx, node)
		if ctx.Err() != nil {
			return
		}
		if open {
			pause = l.cfg.MinBackoff
		}
		// That a node is not there is logged by whoever connects to it.
		gone := status.Code(err) == codes.Unavailable || status.Code(err) == codes.Canceled
		if why := err.Error(); !gone && why != told {
			l.cfg.Logger.Warn("sequencer stream to peer failed", zap.Stringer("node", placementpb.NodeID(node)), zap.Error(err))
			told = why
		}
		if !background.Sleep(ctx, pause) {
			return
		}
		pause = expbackoff.NextPause(pause, l.cfg.MinBackoff, l.cfg.MaxBackoff)
	}
}

// converse opens a stream to a node and returns why it has ended, and whether it was open.
func (l *Link) converse(ctx context.Context, node uint64) (open bool, err error) {
	conn, err := l.cfg.Conn(node)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// It waits until the node is there.
	g, err := placementpb.NewSequencerClient(conn).Converse(ctx, grpc.WaitForReady(true))
	if err != nil {
		return false, err
	}
	id := rand.Uint64()
	// An error of Send says only that the stream is over, Recv says why.
	_ = g.Send(&placementpb.ConverseRequest{Version: conversationVersion, ClusterId: l.cfg.ClusterID, NodeId: l.cfg.NodeID, To: node, Proxy: l.cfg.Proxy, Id: id})
	hello, err := g.Recv()
	if err != nil {
		return false, err
	}
	if hello.Version != conversationVersion || hello.ClusterId != l.cfg.ClusterID || hello.NodeId != node {
		return false, fmt.Errorf("node %x of cluster %x answers, in version %d of the conversation", hello.NodeId, hello.ClusterId, hello.Version)
	}
	s := &outgoing{queue: newQueue(l.cfg.MaxQueuedBytes), cancel: cancel, id: id, arrivals: arrivals{
		deliver: func(messages []*placementpb.FromSequencer) { l.inbox.take(node, messages) },
	}}
	l.mu.Lock()
	l.mu.streams[node] = s
	l.mu.Unlock()
	var sending sync.WaitGroup
	sending.Go(func() {
		// A stream that takes no more ends for Recv, too.
		_ = s.send(ctx.Done(), l.cfg.Pacer.NewLoop(), func(messages [][]byte) error {
			return g.Send(&placementpb.ConverseRequest{Messages: messages})
		})
	})
	err = hear(g, &s.arrivals)
	cancel()
	sending.Wait()
	l.broken(node, s)
	return true, err
}

// hear passes on what a node says until the stream ends.
func hear(g grpc.BidiStreamingClient[placementpb.ConverseRequest, placementpb.ConverseResponse], to *arrivals) error {
	defer to.end()
	for position := uint64(0); ; {
		resp, err := g.Recv()
		if err != nil {
			return err
		}
		if err := to.take(position, resp.Messages...); err != nil {
			return err
		}
		position += uint64(len(resp.Messages))
	}
}

// broken says that a stream carries nothing more. If the sequencer that is followed was at
// its other end, the session is over.
func (l *Link) broken(node uint64, s *outgoing) {
	s.end()
	l.mu.Lock()
	delete(l.mu.streams, node)
	followed := l.mu.followed == node
	l.mu.Unlock()
	if followed && l.ctx.Err() == nil {
		l.client.Start()
	}
}
