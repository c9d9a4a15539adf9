package node

import (
	"context"
	"errors"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/migrate"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/peernet"
)

// This file carries the requests of --join over gRPC.

// joinProbes is how many times as long as a probe a request to join may take.
const joinProbes = 5

// joinNetwork implements membership.JoinNetwork.
type joinNetwork struct{ caller *peernet.Caller }

func (j joinNetwork) Probe(t *background.Task, urls []string, r *placementpb.JoinProbe) (*placementpb.JoinStatus, error) {
	return callJoins(t.Context(), j, urls, 1, func(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.JoinStatus, error) {
		return placementpb.NewJoinsClient(conn).Probe(ctx, r)
	})
}

// Join first asks for the member's version, so that a cluster that awaits its migration adds no member.
func (j joinNetwork) Join(t *background.Task, urls []string, r *placementpb.JoinRequest) (*placementpb.JoinResponse, error) {
	return callJoins(t.Context(), j, urls, joinProbes, func(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.JoinResponse, error) {
		stored, err := storedVersionAt(ctx, conn)
		switch {
		case errors.Is(err, newerClusterError{}):
			return &placementpb.JoinResponse{Refusal: err.Error(), Incompatible: true}, nil
		case err != nil:
			return nil, err
		case migrate.Needed(stored):
			return &placementpb.JoinResponse{Refusal: membership.OlderPeerError{Peer: urls[0]}.Error(), Incompatible: true}, nil
		}
		return placementpb.NewJoinsClient(conn).Join(ctx, r)
	})
}

// callJoins is callAt with errors for an operator.
func callJoins[Response any](ctx context.Context, j joinNetwork, urls []string, dials int,
	request func(context.Context, grpc.ClientConnInterface) (Response, error),
) (Response, error) {
	return callAt(ctx, j.caller, urls, dials, func(ctx context.Context, conn grpc.ClientConnInterface) (resp Response, err error) {
		switch resp, err = request(ctx, conn); {
		case status.Code(err) == codes.Unimplemented:
			err = errors.New("it is a client URL, or a release before 0.4.0; --join takes peer URLs, usually with port 2380")
		case status.Code(err) == codes.DeadlineExceeded:
			err = context.DeadlineExceeded
		case err != nil:
			err = errors.New("the connection failed; check that this is a peer URL, and the --peer-* TLS flags: " + status.Convert(err).Message())
		}
		return resp, err
	})
}

// Probe implements placementpb.JoinsServer.
func (s peerServer) Probe(_ context.Context, r *placementpb.JoinProbe) (*placementpb.JoinStatus, error) {
	return s.door.Answer(r), nil
}

// Join implements placementpb.JoinsServer.
func (s peerServer) Join(ctx context.Context, r *placementpb.JoinRequest) (resp *placementpb.JoinResponse, err error) {
	err = runTask(ctx, func(t *background.Task) error {
		resp = s.door.Join(t, r)
		return nil
	})
	return resp, err
}

// candidateServer serves a node without data.
type candidateServer struct {
	placementpb.UnimplementedJoinsServer
	candidate *membership.Candidate
}

func (s candidateServer) Probe(_ context.Context, r *placementpb.JoinProbe) (*placementpb.JoinStatus, error) {
	return s.candidate.Answer(r), nil
}

func (candidateServer) Join(context.Context, *placementpb.JoinRequest) (*placementpb.JoinResponse, error) {
	return &placementpb.JoinResponse{Refusal: "it is not a member of a cluster"}, nil
}

// serveCandidate serves the open peer port until stop is called.
func (l *lobby) serveCandidate(c *membership.Candidate) (stop func()) {
	return l.servePeers(c.DialledBy, func(server grpc.ServiceRegistrar) {
		placementpb.RegisterJoinsServer(server, candidateServer{candidate: c})
	})
}

// servePeers serves some services at the open peer port until stop is called, and reports the members that dial it.
func (l *lobby) servePeers(dialledBy func(clusterID, nodeID uint64), register func(grpc.ServiceRegistrar)) (stop func()) {
	cfg := l.peerNetwork()
	cfg.ProbedBy = dialledBy
	cfg.Misdirected = func(net.Addr, peernet.WrongNodeError) {}
	network := peernet.New(cfg)
	// Callers take Unimplemented for a running member of another release.
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		return status.Error(codes.Unavailable, "the node is not a member of a cluster yet")
	}))
	register(server)
	l.serveAll(l.peerListeners, func(inner net.Listener) error { return server.Serve(network.Listen(inner)) })
	return func() {
		server.Stop()
		network.Stop()
	}
}
