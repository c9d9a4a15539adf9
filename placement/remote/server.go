package remote

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// conversationVersion is the one that this release speaks.
const conversationVersion = 1

// Service is the placement service of a node: *placement.Service.
type Service interface {
	Receive(*placementpb.ToSequencer)
	// ReceiveAll takes the messages that have arrived together, and does not keep the slice.
	ReceiveAll([]*placementpb.ToSequencer)
	// Query is that of client.Link.
	Query(nodeID, session, permit uint64, ranges []*placementpb.RangeEpoch, marks []int64) (revision, compacted int64, ok bool)
	// Attach makes deliver the way to a node. detach does nothing once that is no longer so.
	Attach(nodeID uint64, deliver func(*placementpb.FromSequencer)) (detach func())
}

// ServerConfig says what a Server is made of.
type ServerConfig struct {
	ClusterID, NodeID uint64
	Service           Service
	// Member says whether a node belongs to the cluster; others are refused.
	// Called by several goroutines.
	Member func(nodeID uint64) bool
	// Proxy returns why a standalone proxy is refused, or nil.
	Proxy func(id uint64) error
	// MaxQueuedBytes bounds what waits for one node. Default 64 MiB.
	MaxQueuedBytes int
	// Pacer gives the senders their turns.
	Pacer  *batching.Pacer
	Logger *zap.Logger
}

// Server lets other nodes talk to the placement service of this one.
type Server struct {
	placementpb.UnimplementedSequencerServer
	cfg      ServerConfig
	warnings logging.Limiter
	// beginning admits one begin at a time. That waits for the service, which mu must not: every Raft frame takes it.
	beginning sync.Mutex

	mu struct {
		sync.Mutex
		// conversations by node: one each. An older one ends when its node begins another.
		conversations map[uint64]*conversation
	}
}

// conversation is a stream of one node, while it is attached to the service.
type conversation struct {
	// id is ConverseRequest.Id.
	node, id uint64
	*queue
	// end ends the stream, with what its node is told.
	end context.CancelCauseFunc
	// detach is set by begin.
	detach func()

	mu struct {
		// A message is given to the service under the lock: nothing of a conversation that
		// is over reaches the service after what the node says in the next one.
		sync.Mutex
		over bool
	}
}

// NewServer returns a server, which is to be registered.
func NewServer(cfg ServerConfig) *Server {
	cfg.MaxQueuedBytes = cmp.Or(cfg.MaxQueuedBytes, defaultMaxQueued)
	s := &Server{cfg: cfg, warnings: logging.Limiter{Interval: time.Minute, MaxLines: 64}}
	s.mu.conversations = map[uint64]*conversation{}
	return s
}

// Register adds the service to a gRPC server. The server is stopped before the service.
func (s *Server) Register(r grpc.ServiceRegistrar) { placementpb.RegisterSequencerServer(r, s) }

// Reasons for which the server ends a conversation.
var (
	errReplaced = status.Error(codes.Aborted, "the node has begun another conversation")
	errSlow     = status.Error(codes.ResourceExhausted, "the node takes less than it is sent")
	errEncoding = status.Error(codes.InvalidArgument, "a message cannot be decoded")
	errSpeaker  = status.Error(codes.PermissionDenied, "a message is of another node, or of another cluster")
)

// Converse carries the conversation with one node.
func (s *Server) Converse(g grpc.BidiStreamingServer[placementpb.ConverseRequest, placementpb.ConverseResponse]) error {
	hello, err := g.Recv()
	if err != nil {
		return err
	}
	if err := s.check(hello); err != nil {
		s.tell(g.Context(), hello.NodeId, "refused a conversation with the sequencer", err)
		return err
	}
	ctx, end := context.WithCancelCause(g.Context())
	defer end(nil)
	c := &conversation{node: hello.NodeId, id: hello.Id, queue: newQueue(s.cfg.MaxQueuedBytes), end: end}
	s.begin(c)
	defer s.forget(c)
	defer c.close()
	err = g.Send(&placementpb.ConverseResponse{Version: conversationVersion, ClusterId: s.cfg.ClusterID, NodeId: s.cfg.NodeID})
	if err != nil {
		return err
	}
	// It ends soon after this call returns: gRPC gives no way to end a stream before.
	go func() { end(s.receive(g, c)) }()
	err = c.send(ctx.Done(), s.cfg.Pacer.NewLoop(), func(messages [][]byte) error {
		return g.Send(&placementpb.ConverseResponse{Messages: messages})
	})
	if ctx.Err() != nil {
		err = context.Cause(ctx) // says more than that the stream is over
	}
	switch {
	case errors.Is(err, io.EOF) || g.Context().Err() != nil:
		return nil // the node has left
	case !errors.Is(err, errReplaced):
		s.tell(g.Context(), c.node, "ended a conversation with the sequencer", err)
	}
	return err
}

func (s *Server) check(m *placementpb.ConverseRequest) error {
	switch {
	case m.Version != conversationVersion:
		return status.Errorf(codes.FailedPrecondition, "conversation of version %d, this release speaks %d", m.Version, conversationVersion)
	case m.ClusterId != s.cfg.ClusterID:
		return status.Errorf(codes.FailedPrecondition, "conversation of cluster %x, this node is of %x", m.ClusterId, s.cfg.ClusterID)
	case m.To != s.cfg.NodeID:
		return status.Errorf(codes.FailedPrecondition, "conversation with node %x, this is %x", m.To, s.cfg.NodeID)
	case m.NodeId == 0 || m.NodeId == s.cfg.NodeID:
		return status.Errorf(codes.InvalidArgument, "conversation of node %x with node %x", m.NodeId, s.cfg.NodeID)
	case m.Proxy:
		if err := s.cfg.Proxy(m.NodeId); err != nil {
			return status.Errorf(codes.FailedPrecondition, "proxy %x is refused: %v", m.NodeId, err)
		}
	case !s.cfg.Member(m.NodeId):
		return status.Errorf(codes.FailedPrecondition, "conversation of node %x, which is no member", m.NodeId)
	}
	return nil
}

// receive gives the service what the node says, until it says no more or nonsense.
func (s *Server) receive(g grpc.BidiStreamingServer[placementpb.ConverseRequest, placementpb.ConverseResponse], c *conversation) error {
	var batch []*placementpb.ToSequencer
	for {
		req, err := g.Recv()
		if err != nil {
			return err
		}
		for _, b := range req.Messages {
			m := new(placementpb.ToSequencer)
			if err := proto.Unmarshal(b, m); err != nil {
				return errEncoding
			}
			if m.NodeId != c.node || m.ClusterId != s.cfg.ClusterID {
				return errSpeaker
			}
			batch = append(batch, m)
		}
		if !c.give(s.cfg.Service, batch) {
			return errReplaced
		}
		clear(batch)
		batch = batch[:0]
	}
}

// give gives the service a batch, unless the conversation is over.
func (c *conversation) give(to Service, batch []*placementpb.ToSequencer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mu.over {
		to.ReceiveAll(batch)
	}
	return !c.mu.over
}

// close ends the conversation for the service.
func (c *conversation) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.over = true
	c.detach()
	c.queue.end()
}

// begin ends the node's earlier conversations, and then attaches this one to the service.
func (s *Server) begin(c *conversation) {
	s.beginning.Lock()
	defer s.beginning.Unlock()
	s.mu.Lock()
	old := s.mu.conversations[c.node]
	s.mu.conversations[c.node] = c
	s.mu.Unlock()
	if old != nil {
		old.close()
		old.end(errReplaced)
	}
	c.detach = s.cfg.Service.Attach(c.node, func(m *placementpb.FromSequencer) {
		if _, ok := c.add(m, c.id == 0 || !m.GetCut().GetWithAppend()); !ok {
			c.end(errSlow)
		}
	})
}

func (s *Server) forget(c *conversation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.conversations[c.node] == c {
		delete(s.mu.conversations, c.node)
	}
}

// tell logs why a node is not listened to, once a minute for each.
func (s *Server) tell(ctx context.Context, node uint64, what string, why error) {
	if !s.warnings.Allow(placementpb.NodeID(node).String(), time.Now()) {
		return
	}
	from := ""
	if p, ok := grpcpeer.FromContext(ctx); ok {
		from = p.Addr.String()
	}
	s.cfg.Logger.Warn(what, zap.Stringer("node", placementpb.NodeID(node)), zap.String("from", from), zap.Error(why))
}
