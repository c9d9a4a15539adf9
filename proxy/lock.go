package proxy

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
)

// The Lock and Election services are what etcd's client makes of puts, leases and
// watches, done on the server. Errors inside them reach the caller as Unknown, with
// their text (etcd/K1).

// sessions makes the sessions of locks and elections.
type sessions struct {
	client *clientv3.Client
	// stopping ends what waits.
	stopping <-chan struct{}
}

// begin returns a session under a lease, 0: under one that is made for it, which nobody
// renews; and a context for what it waits for, which also ends when the server stops.
func (s *sessions) begin(ctx context.Context, lease int64) (*concurrency.Session, context.Context, context.CancelFunc, error) {
	ctx, cancel := context.WithCancel(asCaller(ctx))
	go func() {
		select {
		case <-s.stopping:
			cancel()
		case <-ctx.Done():
		}
	}()
	session, err := concurrency.NewSession(s.clientOf(ctx), concurrency.WithLease(clientv3.LeaseID(lease)), concurrency.WithContext(ctx))
	if err != nil {
		cancel()
		return nil, nil, nil, s.explain(err)
	}
	return session, ctx, cancel, nil
}

// clientOf returns the client for one call; it needs no Close. When a caller leaves, etcd's
// package concurrency deletes its key under the client's context, so that names the caller.
//
// A caller that leaves before its put is answered may leave the key behind, as in etcd. To
// delete it later is not safe: a retry under the same lease has the same key, and may hold the lock.
func (s *sessions) clientOf(ctx context.Context) *clientv3.Client {
	c := clientv3.NewCtxClient(context.WithoutCancel(ctx), clientv3.WithZapLogger(s.client.GetLogger()))
	c.KV, c.Lease, c.Watcher = s.client.KV, unrenewed{s.client.Lease}, s.client.Watcher
	return c
}

// unrenewed keeps a session from renewing its lease, which is the caller's job.
type unrenewed struct{ clientv3.Lease }

func (unrenewed) KeepAlive(context.Context, clientv3.LeaseID) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	ended := make(chan *clientv3.LeaseKeepAliveResponse)
	close(ended)
	return ended, nil
}

// explain says why a call has ended: the server stops, or err.
func (s *sessions) explain(err error) error {
	select {
	case <-s.stopping:
		return rpctypes.ErrGRPCStopped
	default:
		return err
	}
}

// lockServer is etcd's Lock service (etcd/K1).
type lockServer struct {
	lpb.UnsafeLockServer
	sessions
}

// Lock waits for the lock. A waiter that leaves takes its key along.
func (s *lockServer) Lock(ctx context.Context, r *lpb.LockRequest) (*lpb.LockResponse, error) {
	session, ctx, cancel, err := s.begin(ctx, r.Lease)
	if err != nil {
		return nil, err
	}
	defer cancel()
	m := concurrency.NewMutex(session, string(r.Name))
	if err := m.Lock(ctx); err != nil {
		return nil, s.explain(err)
	}
	return &lpb.LockResponse{Header: lockHeader(m.Header()), Key: []byte(m.Key())}, nil
}

// Unlock deletes the key of a lock.
func (s *lockServer) Unlock(ctx context.Context, r *lpb.UnlockRequest) (*lpb.UnlockResponse, error) {
	resp, err := s.client.Delete(asCaller(ctx), string(r.Key))
	if err != nil {
		return nil, err
	}
	return &lpb.UnlockResponse{Header: lockHeader(resp.Header)}, nil
}

func lockHeader(h *pb.ResponseHeader) *lpb.Header {
	return &lpb.Header{ClusterId: h.GetClusterId(), MemberId: h.GetMemberId(), Revision: h.GetRevision(), RaftTerm: h.GetRaftTerm()}
}

// electionServer is etcd's Election service (etcd/K2).
type electionServer struct {
	epb.UnsafeElectionServer
	sessions
}

var errMissingLeaderKey = errors.New(`"leader" field must be provided`)

// Campaign waits until the caller is elected. A waiter that leaves takes its key along.
func (s *electionServer) Campaign(ctx context.Context, r *epb.CampaignRequest) (*epb.CampaignResponse, error) {
	session, ctx, cancel, err := s.begin(ctx, r.Lease)
	if err != nil {
		return nil, err
	}
	defer cancel()
	e := concurrency.NewElection(session, string(r.Name))
	if err := e.Campaign(ctx, string(r.Value)); err != nil {
		return nil, s.explain(err)
	}
	return &epb.CampaignResponse{
		Header: electionHeader(e.Header()),
		Leader: &epb.LeaderKey{Name: r.Name, Key: []byte(e.Key()), Rev: e.Rev(), Lease: int64(session.Lease())},
	}, nil
}

// resume returns the election of a leader.
func (s *electionServer) resume(ctx context.Context, l *epb.LeaderKey) (*concurrency.Election, context.Context, context.CancelFunc, error) {
	if l == nil {
		return nil, nil, nil, errMissingLeaderKey
	}
	session, ctx, cancel, err := s.begin(ctx, l.Lease)
	if err != nil {
		return nil, nil, nil, err
	}
	return concurrency.ResumeElection(session, string(l.Name), string(l.Key), l.Rev), ctx, cancel, nil
}

// Proclaim gives the leader another value.
func (s *electionServer) Proclaim(ctx context.Context, r *epb.ProclaimRequest) (*epb.ProclaimResponse, error) {
	e, ctx, cancel, err := s.resume(ctx, r.Leader)
	if err != nil {
		return nil, err
	}
	defer cancel()
	if err := e.Proclaim(ctx, string(r.Value)); err != nil {
		return nil, s.explain(err)
	}
	return &epb.ProclaimResponse{Header: electionHeader(e.Header())}, nil
}

// Resign ends the leadership, if it is that of the request.
func (s *electionServer) Resign(ctx context.Context, r *epb.ResignRequest) (*epb.ResignResponse, error) {
	e, ctx, cancel, err := s.resume(ctx, r.Leader)
	if err != nil {
		return nil, err
	}
	defer cancel()
	if err := e.Resign(ctx); err != nil {
		return nil, s.explain(err)
	}
	return &epb.ResignResponse{Header: electionHeader(e.Header())}, nil
}

// Leader says who is elected.
func (s *electionServer) Leader(ctx context.Context, r *epb.LeaderRequest) (*epb.LeaderResponse, error) {
	resp, err := s.client.Get(asCaller(ctx), string(r.Name)+"/", clientv3.WithFirstCreate()...)
	if err == nil && len(resp.Kvs) == 0 {
		err = concurrency.ErrElectionNoLeader
	}
	if err != nil {
		return nil, s.explain(err)
	}
	return leaderResponse(resp), nil
}

// Observe says who is elected, and each change.
func (s *electionServer) Observe(r *epb.LeaderRequest, stream epb.Election_ObserveServer) error {
	const noLease = -1 // For 0, one would be granted.
	session, ctx, cancel, err := s.begin(stream.Context(), noLease)
	if err != nil {
		return err
	}
	defer cancel()
	for resp := range concurrency.NewElection(session, string(r.Name)).Observe(ctx) { // The channel closes with ctx.
		if err := stream.Send(leaderResponse(resp)); err != nil {
			return err
		}
	}
	return s.explain(ctx.Err())
}

func leaderResponse(resp *clientv3.GetResponse) *epb.LeaderResponse {
	return &epb.LeaderResponse{Header: electionHeader(resp.Header), Kv: leaderKV(resp.Kvs[0])}
}

func electionHeader(h *pb.ResponseHeader) *epb.Header {
	return &epb.Header{ClusterId: h.GetClusterId(), MemberId: h.GetMemberId(), Revision: h.GetRevision(), RaftTerm: h.GetRaftTerm()}
}

func leaderKV(kv *mvccpb.KeyValue) *epb.KeyValue {
	return &epb.KeyValue{Key: kv.Key, CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version, Value: kv.Value, Lease: kv.Lease}
}
