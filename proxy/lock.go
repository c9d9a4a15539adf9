package proxy

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/hawser-kv/hawser/internal/background"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proxy/origin"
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

// run calls f with a session under a lease, 0: under one that is made for it, which nobody
// renews; and with a context for what it waits for, which also ends when the server stops.
func (s *sessions) run(ctx context.Context, lease int64, f func(context.Context, *concurrency.Session) error) error {
	ctx, cancel := context.WithCancel(origin.AsCaller(ctx))
	defer cancel()
	defer when(s.stopping, cancel)()
	session, err := concurrency.NewSession(s.clientOf(ctx), concurrency.WithLease(clientv3.LeaseID(lease)), concurrency.WithContext(ctx))
	if err == nil {
		err = f(ctx, session)
	}
	if err != nil {
		return s.explain(err)
	}
	return nil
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
	if background.Closed(s.stopping) {
		return rpctypes.ErrGRPCStopped
	}
	return err
}

// lockServer is etcd's Lock service (etcd/K1).
type lockServer struct {
	lpb.UnsafeLockServer
	sessions
}

// Lock waits for the lock. A waiter that leaves takes its key along.
func (s *lockServer) Lock(ctx context.Context, r *lpb.LockRequest) (resp *lpb.LockResponse, err error) {
	err = s.run(ctx, r.Lease, func(ctx context.Context, session *concurrency.Session) error {
		m := concurrency.NewMutex(session, string(r.Name))
		if err := m.Lock(ctx); err != nil {
			return err
		}
		resp = &lpb.LockResponse{Header: lockHeader(m.Header()), Key: []byte(m.Key())}
		return nil
	})
	return resp, err
}

// Unlock deletes the key of a lock.
func (s *lockServer) Unlock(ctx context.Context, r *lpb.UnlockRequest) (*lpb.UnlockResponse, error) {
	resp, err := s.client.Delete(origin.AsCaller(ctx), string(r.Key))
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
func (s *electionServer) Campaign(ctx context.Context, r *epb.CampaignRequest) (resp *epb.CampaignResponse, err error) {
	err = s.run(ctx, r.Lease, func(ctx context.Context, session *concurrency.Session) error {
		e := concurrency.NewElection(session, string(r.Name))
		if err := e.Campaign(ctx, string(r.Value)); err != nil {
			return err
		}
		leader := &epb.LeaderKey{Name: r.Name, Key: []byte(e.Key()), Rev: e.Rev(), Lease: int64(session.Lease())}
		resp = &epb.CampaignResponse{Header: electionHeader(e.Header()), Leader: leader}
		return nil
	})
	return resp, err
}

// asLeader makes a change in the election of a leader, and returns the header of its answer.
func (s *electionServer) asLeader(ctx context.Context, l *epb.LeaderKey, change func(*concurrency.Election, context.Context) error) (header *epb.Header, err error) {
	if l == nil {
		return nil, errMissingLeaderKey
	}
	err = s.run(ctx, l.Lease, func(ctx context.Context, session *concurrency.Session) error {
		e := concurrency.ResumeElection(session, string(l.Name), string(l.Key), l.Rev)
		err := change(e, ctx)
		header = electionHeader(e.Header())
		return err
	})
	return header, err
}

// Proclaim gives the leader another value.
func (s *electionServer) Proclaim(ctx context.Context, r *epb.ProclaimRequest) (*epb.ProclaimResponse, error) {
	header, err := s.asLeader(ctx, r.Leader, func(e *concurrency.Election, ctx context.Context) error { return e.Proclaim(ctx, string(r.Value)) })
	return &epb.ProclaimResponse{Header: header}, err
}

// Resign ends the leadership, if it is that of the request.
func (s *electionServer) Resign(ctx context.Context, r *epb.ResignRequest) (*epb.ResignResponse, error) {
	header, err := s.asLeader(ctx, r.Leader, (*concurrency.Election).Resign)
	return &epb.ResignResponse{Header: header}, err
}

// Leader says who is elected.
func (s *electionServer) Leader(ctx context.Context, r *epb.LeaderRequest) (*epb.LeaderResponse, error) {
	resp, err := s.client.Get(origin.AsCaller(ctx), string(r.Name)+"/", clientv3.WithFirstCreate()...)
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
	return s.run(stream.Context(), noLease, func(ctx context.Context, session *concurrency.Session) error {
		for resp := range concurrency.NewElection(session, string(r.Name)).Observe(ctx) { // The channel closes with ctx.
			if err := stream.Send(leaderResponse(resp)); err != nil {
				return err
			}
		}
		return s.explain(ctx.Err())
	})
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
