package remote

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// liveness knows which nodes are silent. A node that is paused or cut off closes no
// connection, and gRPC notices that after many seconds only. So each node is pinged, from the
// first call to it on. When a ping has no answer for silentAfter, the node is treated as if its
// connection had broken: the calls under way end, and new ones fail without being sent, until
// it answers again.
type liveness struct {
	r           *Ranges
	connect     func(nodeID uint64) (grpc.ClientConnInterface, error)
	silentAfter time.Duration

	mu struct {
		sync.Mutex
		contacts map[uint64]contact // by node
		// members are the nodes of the newest list: true, and those that have left it: false.
		members map[uint64]bool
	}
}

// contact is a time in which a node answers. Its context ends when the node falls silent.
type contact struct {
	ctx context.Context
	end context.CancelFunc
}

func newContact() contact {
	ctx, end := context.WithCancel(context.Background())
	return contact{ctx, end}
}

// silentTicks is how many ticks make silentAfter; a ping leaves with each, unless one is under
// way. Ticks are counted, not time: a process that was paused itself blames nobody.
const silentTicks = 4

var errSilent = errors.New("remote: the node does not answer")

// Silent reports whether a node has left a ping unanswered for Config.SilentAfter. It does not
// block. A node that was not pinged so far is from now on.
func (r *Ranges) Silent(nodeID uint64) bool {
	_, err := r.cfg.Conn(nodeID)
	return errors.Is(err, errSilent)
}

func newLiveness(r *Ranges) *liveness {
	l := &liveness{r: r, connect: r.cfg.Conn, silentAfter: r.cfg.SilentAfter}
	l.mu.contacts = make(map[uint64]contact)
	l.mu.members = make(map[uint64]bool)
	return l
}

var errRemoved = errors.New("remote: the node is no longer a member")

// setMembers ends the calls to the nodes that have left the member list.
func (l *liveness) setMembers(nodes []*placementpb.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id := range l.mu.members { // in any order
		l.mu.members[id] = false
	}
	for _, n := range nodes {
		l.mu.members[n.NodeId] = true
	}
	for id, c := range l.mu.contacts { // in any order
		if member, known := l.mu.members[id]; known && !member {
			c.end()
		}
	}
}

func (l *liveness) removed(node uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	member, known := l.mu.members[node]
	return known && !member
}

// conn is Config.Conn, but fails for a node that is silent.
func (l *liveness) conn(node uint64) (grpc.ClientConnInterface, error) {
	if l.removed(node) {
		return nil, errRemoved
	}
	conn, err := l.connect(node)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	c, pinged := l.mu.contacts[node]
	if !pinged {
		c = newContact()
		l.mu.contacts[node] = c
	}
	l.mu.Unlock()
	if !pinged {
		l.r.spawn(func() { l.watch(node) })
	}
	if c.ctx.Err() != nil {
		return nil, errSilent
	}
	return liveConn{conn, c}, nil
}

func (l *liveness) setSilent(node uint64, silent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch c := l.mu.contacts[node]; {
	case silent:
		c.end()
	case c.ctx.Err() != nil:
		l.mu.contacts[node] = newContact()
	}
}

// watch pings a node until the ranges are closed.
func (l *liveness) watch(node uint64) {
	tick := time.NewTicker(l.silentAfter / silentTicks)
	defer tick.Stop()
	ended := make(chan bool, 1)
	underWay, waited := false, 0
	for !l.removed(node) {
		select {
		case <-l.r.ctx.Done():
			return
		case answered := <-ended:
			underWay, waited = false, 0
			if answered {
				l.setSilent(node, false)
			}
		case <-tick.C:
			if !underWay {
				underWay = l.r.spawn(func() { ended <- l.ping(node) })
			} else if waited++; waited == silentTicks {
				l.setSilent(node, true)
			}
		}
	}
}

// ping waits until a node answers or its connection fails, and reports whether it has answered.
// A release that does not know Ping answers by saying so.
func (l *liveness) ping(node uint64) bool {
	conn, err := l.connect(node)
	if err != nil {
		return false
	}
	_, err = rangepb.NewRangesClient(conn).Ping(l.r.ctx, &rangepb.PingRequest{})
	return err == nil || status.Code(err) == codes.Unimplemented
}

// liveConn is a connection whose calls are cancelled when a contact ends.
type liveConn struct {
	conn    grpc.ClientConnInterface
	contact contact
}

// Invoke implements grpc.ClientConnInterface.
func (c liveConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.contact.ctx, cancel)()
	return c.conn.Invoke(ctx, method, in, out, opts...)
}

// NewStream implements grpc.ClientConnInterface. The caller cancels ctx when it is done with
// the stream.
func (c liveConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(c.contact.ctx, cancel)
	context.AfterFunc(ctx, func() { stop() })
	return c.conn.NewStream(ctx, desc, method, opts...)
}
