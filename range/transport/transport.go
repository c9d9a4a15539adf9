// Package transport carries Raft messages between the nodes of a cluster: of all groups
// over a main and a control stream for each pair of nodes and direction. What has come together for a
// node when its stream is free leaves as one frame: the messages of a round, and the
// heartbeats of all groups. It knows no group: who gives it messages must expect that
// they are lost, and hears of it (Config.Unreachable).
//
// It also carries snapshots, and a standalone proxy's connections to the members. It must never block a
// worker or trust a peer.
package transport

import (
	"cmp"
	"context"
	"net"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/peernet"
)

// Config says what a Transport works with. All fields are required.
type Config struct {
	// ClusterID and NodeID are on every frame. Whoever has another cluster id, or means
	// another node, is refused.
	ClusterID, NodeID uint64
	// Receive takes a message for a replica on this node, which belongs to the receiver
	// then. It must not block, and may be called by several goroutines.
	Receive func(group uint64, m *raftpb.Message)
	// TakeRiders adds to a frame what the conversation with its node sends along, and Rider takes that
	// at the other end. They must not block.
	TakeRiders func(to uint64, add func(conversation, position uint64, data []byte))
	Rider      func(from, conversation, position uint64, data []byte)
	// Unreachable says that entries for a replica were dropped: its node is not there,
	// or takes less than it gets. It must not block. Called once for each replica
	// of what is dropped together.
	Unreachable func(group, replica uint64)
	// Locate says where the replicas of a group are, in a list that never changes. It is asked
	// for a replica that is not known yet, and returns nothing if it does not know either.
	// It must not block.
	Locate func(group uint64) []*rangepb.Replica
	// Link says that frames reach a node again, or no more. A
	// process that dies is seen here before any timeout. It must not block.
	Link func(node uint64, up bool)
	// OtherCluster says that a member of another cluster has answered at a node's
	// address. It must not block.
	OtherCluster func(node uint64)
	// Snapshots returns what takes a snapshot that another node sends, or why it is not
	// taken. Called by several goroutines.
	Snapshots func(from uint64) (SnapshotSink, error)
	// SnapshotRate bounds the bytes a second of all snapshots that this node sends. 0 stands for
	// DefaultSnapshotRate, and lets repairs go faster.
	SnapshotRate int64
	// Background makes the snapshots of moves yield.
	Background *workbudget.Budget
	// Network configures how peers are dialled. The Transport sets its IDs and Logger.
	Network peernet.Config
	// Greet intercepts the streams that this node opens.
	Greet grpc.StreamClientInterceptor
	// ControlMethods are the gRPC methods whose calls on Conn take the control connection (control.go).
	ControlMethods []string
	// ControlGroup reports whether a group's small appends are control traffic.
	ControlGroup func(group uint64) bool
	// Congested reports whether this node's link has had a queue lately. It must not block.
	Congested func() bool
	// MaxQueuedBytes bounds what waits for one node, and separately the bulk messages for it;
	// more is dropped.
	MaxQueuedBytes int
	Logger         *zap.Logger

	// targetFrameBytes is the size at which a frame is closed; a larger append travels as a
	// bulk message (bulk.go). Only tests set it and pauses.
	targetFrameBytes int
	pauses           backOff
}

const (
	defaultTargetFrame = 1 << 20
	// MaxFrameBytes bounds a frame; the receiver's gRPC server must accept that much. It exceeds
	// the largest Raft entry, which holds up to 1 GiB of effects after smaller commands.
	MaxFrameBytes = 1<<30 + 128<<20
)

// Transport is a node's end of the connections to all others. It implements
// store.Transport. All methods are safe for concurrent use.
type Transport struct {
	cfg Config
	log *zap.Logger
	// Addresses say on which node a replica is.
	Addresses *Addresses

	network  *peernet.Network
	warnings logging.Limiter

	pace      *pace         // of snapshots that this node sends
	sending   chan struct{} // has one element for each
	receiving chan struct{} // and for each that it takes
	// receivingUrgent is receiving for those that are urgent from their start.
	receivingUrgent chan struct{}
	// precedence is that of urgent snapshots.
	precedence precedence

	mu struct {
		sync.RWMutex
		peers   map[uint64]*peer
		urls    map[uint64][]string
		stopped bool
	}
	running sync.WaitGroup
}

// New returns a Transport that knows no other nodes.
func New(cfg Config) *Transport {
	cfg.targetFrameBytes, cfg.pauses = cmp.Or(cfg.targetFrameBytes, defaultTargetFrame), cmp.Or(cfg.pauses, backOffFor(cfg.Network.ElectionTimeout))
	t := &Transport{
		cfg: cfg, log: cfg.Logger, Addresses: NewAddresses(cfg.Locate),
		warnings: logging.Limiter{Interval: time.Minute, MaxLines: 256},
		sending:  make(chan struct{}, maxSnapshotSends), receiving: make(chan struct{}, maxSnapshotReceives),
		receivingUrgent: make(chan struct{}, 2*maxSnapshotReceives),
	}
	cfg.Network.ClusterID, cfg.Network.NodeID, cfg.Network.Logger = cfg.ClusterID, cfg.NodeID, cfg.Logger
	cfg.Network.Misdirected = func(from net.Addr, why peernet.WrongNodeError) { t.refused(from.String(), why) }
	cfg.Network.ProbedBy = func(uint64, uint64) {} // Its streams follow, and are logged.
	t.network = peernet.New(cfg.Network)
	t.pace = newPace(cfg.SnapshotRate, cfg.Background, cfg.Congested)
	t.mu.peers = make(map[uint64]*peer)
	return t
}

// Conn is the connection to a node that carries the frames, for other services
// beside them; nil if the node is not known. It is closed with the Transport, or when the node
// is removed.
func (t *Transport) Conn(node uint64) *grpc.ClientConn {
	if p := t.peer(node); p != nil {
		return p.conn.ClientConn
	}
	return nil
}

func (t *Transport) peer(node uint64) *peer {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.mu.peers[node]
}

// Send takes messages of a group for other replicas. They leave with the next Flush at
// the latest. It never blocks: what there is no room for, or no node, is dropped. Nobody
// may change the messages any more.
func (t *Transport) Send(group uint64, msgs []*raftpb.Message) {
	for _, m := range msgs {
		node := t.Addresses.Node(group, m.GetTo())
		p := t.peer(node)
		if p == nil {
			t.dropped(group, m)
			continue
		}
		p.queue(group, m)
	}
}

// Flush lets what was sent so far leave.
func (t *Transport) Flush() {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, p := range t.mu.peers {
		p.flush()
	}
}

// dropped reports a message that is lost, if raft has to know.
func (t *Transport) dropped(group uint64, m *raftpb.Message) {
	if m.GetType() == raftpb.MsgApp {
		t.cfg.Unreachable(group, m.GetTo())
	}
}

// Stop ends all streams and waits for their goroutines. Messages are dropped from then
// on. Streams of others to this node end with their gRPC server.
func (t *Transport) Stop() {
	t.mu.Lock()
	t.mu.stopped = true
	for _, p := range t.mu.peers {
		p.cancel()
	}
	t.mu.Unlock()
	t.running.Wait()
	t.network.Stop()
}

// Stats says what the connection to a node does.
type Stats struct {
	Up                               bool
	QueuedBytes                      int
	Frames, Bytes, Messages, Dropped uint64
	// SnapshotBytes were sent besides the Bytes of frames. ReceivedBytes counts both kinds.
	SnapshotBytes, ReceivedBytes uint64
	// Delay is for how long the oldest message has waited in the queue, or beyond what buffers on its way
	// should hold. It is 0 while the node is not up.
	Delay time.Duration
}

// Stats returns what the connection to a node does; ok is false if it is not known.
func (t *Transport) Stats(node uint64) (s Stats, ok bool) {
	p := t.peer(node)
	if p == nil {
		return Stats{}, false
	}
	return p.stats(), true
}

// open begins the stream of frames of a service.
func open(ctx context.Context, conn grpc.ClientConnInterface, service string) (grpc.ClientStream, error) {
	desc := &grpc.StreamDesc{StreamName: streamName, ClientStreams: true, ServerStreams: true}
	return conn.NewStream(ctx, desc, "/"+service+"/"+streamName, grpc.ForceCodecV2(frameCodec{}), grpc.CallContentSubtype(codecName))
}
