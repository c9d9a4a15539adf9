package proxy

import (
	"context"
	"errors"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// forwarder sends a follower's requests to its source, under the permissions of their callers.
type forwarder struct {
	standby *standby.Gate
	guard   *Guard
	router  *router.Router
	hdr     *header
}

// permission says whether a caller may make a request. It can ask the source as the follower.
type permission func(ctx context.Context, c *caller, at standby.Session) error

// session returns the caller's session at the source. The source checks callers with a token and
// anonymous ones itself. Only one who is known by a certificate is checked here, by may.
func (f forwarder) session(ctx context.Context, source *standby.Source, may permission) (standby.Session, error) {
	c, err := f.guard.who(ctx)
	if err != nil {
		return standby.Session{}, err
	}
	for _, key := range [...]string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
			return source.As(strings.TrimPrefix(values[0], "Bearer ")), nil
		}
	}
	if c.User == "" {
		return source.As(""), nil
	}
	at, err := source.Vouch(ctx, c.view.Revision())
	if err == nil {
		err = may(ctx, &c, at)
	}
	return at, err
}

var errNoHeader = errors.New("hawser: the response of the source has no header")

// response is a response of etcd's API.
type response interface{ GetHeader() *pb.ResponseHeader }

// call forwards a unary call. The response keeps the source's revision, and names this member.
func (f forwarder) call(ctx context.Context, source *standby.Source, may permission, method string, req any, resp response) error {
	at, err := f.session(ctx, source, may)
	if err != nil {
		return err
	}
	if err := at.Call(ctx, method, req, resp); err != nil {
		return err
	}
	if resp.GetHeader() == nil {
		return errNoHeader
	}
	f.hdr.fillWithoutRevision(resp.GetHeader())
	return nil
}

// mayLease is the permission to read or write all keys that a lease has at the source.
func (f forwarder) mayLease(id int64, write bool) permission {
	return func(ctx context.Context, c *caller, at standby.Session) error {
		if c.view.Admin(c.User) == nil {
			return nil
		}
		var lease pb.LeaseTimeToLiveResponse
		if err := at.Call(ctx, pb.Lease_LeaseTimeToLive_FullMethodName, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true}, &lease); err != nil {
			return err
		}
		return f.guard.count(c.mayAll(lease.Keys, write))
	}
}

func (f forwarder) mayAdmin(_ context.Context, c *caller, _ standby.Session) error {
	return f.guard.count(c.view.Admin(c.User))
}

func anyUser(context.Context, *caller, standby.Session) error { return nil }

// write forwards a put, a delete or a transaction, and returns the revision of its response.
func (f forwarder) write(ctx context.Context, source *standby.Source, req *mvcc.Request) (*mvcc.Result, int64, error) {
	may := func(ctx context.Context, c *caller, at standby.Session) error {
		if err := f.guard.allow(c, req, false); err != nil {
			return err
		}
		for _, id := range router.NamedLeases(req) {
			if err := f.mayLease(id, true)(ctx, c, at); err != nil {
				return err
			}
		}
		return nil
	}
	var (
		res    mvcc.Result
		method string
		resp   response
	)
	switch {
	case req.Put != nil:
		res.Put = &pb.PutResponse{}
		method, resp = pb.KV_Put_FullMethodName, res.Put
	case req.DeleteRange != nil:
		res.DeleteRange = &pb.DeleteRangeResponse{}
		method, resp = pb.KV_DeleteRange_FullMethodName, res.DeleteRange
	default:
		res.Txn = &pb.TxnResponse{}
		method, resp = pb.KV_Txn_FullMethodName, res.Txn
	}
	if err := f.call(ctx, source, may, method, writeMessage(req), resp); err != nil {
		return nil, 0, err
	}
	return &res, resp.GetHeader().Revision, nil
}

func writeMessage(req *mvcc.Request) proto.Message {
	switch {
	case req.Put != nil:
		return req.Put
	case req.DeleteRange != nil:
		return req.DeleteRange
	}
	return req.Txn
}

// beforeRead returns when a request that only reads may run on the local cluster.
func (f forwarder) beforeRead(ctx context.Context, req *mvcc.Request) error {
	state := f.standby.State()
	switch {
	case state.Mode == standby.Primary:
		return nil
	case req.IsSerializable():
		f.standby.Expect(ctx, req.Range.GetRevision())
		return f.standby.Complete()
	case state.Mode == standby.Fenced && len(metadata.ValueFromIncomingContext(ctx, standby.FollowerHeader)) > 0:
		return nil
	case state.Mode == standby.Following && state.Source == nil && req.Range != nil && isHealthProbe(req.Range):
		return nil // a standby that has its copy is healthy
	}
	return f.standby.Linearize(ctx)
}

// afterRead rejects what was read if a load has begun meanwhile.
func (f forwarder) afterRead(share *router.Share) error {
	err := f.standby.Complete()
	if err != nil {
		share.Release()
	}
	return err
}

// keepAlive renews a lease at the source. etcd's fence does not stop renewals, so a server that is
// cut off from its own cluster must not go on confirming them after a promotion.
func (f forwarder) keepAlive(ctx context.Context, source *standby.Source, id int64) (*pb.LeaseKeepAliveResponse, error) {
	at, err := f.session(ctx, source, f.mayLease(id, true))
	if err != nil {
		return nil, err
	}
	theirs, err := at.KeepAlive(ctx, id)
	if err != nil {
		return nil, err
	}
	if _, err := f.router.Confirm(ctx, placementpb.Unchecked); err != nil {
		return nil, err
	}
	resp := &pb.LeaseKeepAliveResponse{Header: &pb.ResponseHeader{Revision: theirs.GetHeader().GetRevision()}, ID: id, TTL: theirs.TTL}
	f.hdr.fill(resp.Header)
	return resp, nil
}
