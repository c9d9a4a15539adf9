package proxy

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// forwarder sends requests to the source of a follower, which checks their callers' permissions unless authorize does,
// or to that of a moving tenant (moving.go).
type forwarder struct {
	*Config
	gate   gate
	tokens *certificateTokens
}

// authRetry is how often a call that waits for the source's users is made again.
const authRetry = time.Second

// asCaller runs call in the caller's session at the source. If the source rejects a token of this
// follower because the users have changed, it asks for them, and holds the call until they arrive.
func (f forwarder) asCaller(ctx context.Context, source *standby.Source, call func(standby.Session) error) error {
	for began := time.Now(); ; {
		c, err := f.Guard.who(ctx)
		if err != nil {
			return err
		}
		err = f.as(ctx, c, source, call)
		if !c.view.Enabled() && errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
			source.AuthOutdated(ctx, c.view.Revision()) // The source has turned authentication on.
		}
		if !errors.Is(err, errAuthBehind) || time.Since(began) > f.RequestTimeout {
			return err
		}
		source.AuthOutdated(ctx, c.Revision)
		select {
		case <-f.Guard.auth.Changed(c.view):
		case <-time.After(authRetry):
		case <-ctx.Done():
			return err
		}
	}
}

// as runs call once, in the session of c.
func (f forwarder) as(ctx context.Context, c caller, source *standby.Source, call func(standby.Session) error) error {
	if c.User == "" && source.RefusesAnonymous() {
		if c.view.Enabled() {
			return rpctypes.ErrGRPCUserEmpty
		}
		if origin.LacksCertificate(ctx) {
			return errWithheld
		}
	}
	if token, ok := bearerToken(ctx); ok {
		return call(source.As(token))
	}
	if c.User == "" || source.OwnLogin {
		return call(source.As(""))
	}
	return f.tokens.use(f.Guard.tokens, c.Identity, func(token string) error { return call(source.As(token)) })
}

var errNoHeader = errors.New("hawser: the response of the source has no header")

// response is a response of etcd's API.
type response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// call forwards a unary call of a follower's client.
func (f forwarder) call(ctx context.Context, source *standby.Source, method string, req proto.Message, resp response) error {
	if err := f.authorize(ctx, source, req); err != nil {
		return err
	}
	return f.asCaller(ctx, source, func(s standby.Session) error { return f.invoke(ctx, s, method, req, resp) })
}

// invoke makes a unary call at the source. The response keeps the source's revision, and names this member.
func (f forwarder) invoke(ctx context.Context, s standby.Session, method string, req proto.Message, resp response) error {
	if err := s.Call(ctx, method, req, resp, grpc.MaxCallRecvMsgSize(f.maxResponse())); err != nil {
		return err
	}
	if resp.GetHeader() == nil {
		return errNoHeader
	}
	f.signHeader(resp.GetHeader())
	return nil
}

// renew is invoke for the renewal of a lease.
func (f forwarder) renew(ctx context.Context, s standby.Session, id int64) (*pb.LeaseKeepAliveResponse, error) {
	theirs, err := s.KeepAlive(ctx, id)
	if err != nil {
		return nil, err
	}
	resp := &pb.LeaseKeepAliveResponse{Header: &pb.ResponseHeader{Revision: theirs.GetHeader().GetRevision()}, ID: id, TTL: theirs.TTL}
	f.signHeader(resp.Header)
	return resp, nil
}

// maxResponse allows for a response being in memory twice, decoded and encoded.
func (f forwarder) maxResponse() int { return int(min(f.Router.Responses().Limit(), maxSendBytes) / 2) }

// callOf returns the call that makes a request of the KV service, and a result that has its response.
func callOf(req *mvcc.Request) (_ *mvcc.Result, method string, message proto.Message, _ response) {
	res := new(mvcc.Result)
	switch {
	case req.Range != nil:
		res.Range = &pb.RangeResponse{}
		return res, pb.KV_Range_FullMethodName, req.Range, res.Range
	case req.Put != nil:
		res.Put = &pb.PutResponse{}
		return res, pb.KV_Put_FullMethodName, req.Put, res.Put
	case req.DeleteRange != nil:
		res.DeleteRange = &pb.DeleteRangeResponse{}
		return res, pb.KV_DeleteRange_FullMethodName, req.DeleteRange, res.DeleteRange
	}
	res.Txn = &pb.TxnResponse{}
	return res, pb.KV_Txn_FullMethodName, req.Txn, res.Txn
}

// write forwards a put, a delete or a transaction, and waits until it has come back.
func (f forwarder) write(ctx context.Context, source *standby.Source, req *mvcc.Request) (*mvcc.Result, *router.Share, error) {
	res, method, message, resp := callOf(req)
	if err := f.call(ctx, source, method, message, resp); err != nil {
		return nil, nil, err
	}
	share, err := f.count(ctx, resp)
	if err != nil {
		return nil, nil, err
	}
	f.Standby.Written(ctx, resp.GetHeader().Revision)
	return res, share, nil
}

// count waits until the budget of responses has room for one of the source.
func (f forwarder) count(ctx context.Context, resp proto.Message) (*router.Share, error) {
	waiting, cancel := context.WithTimeout(ctx, f.RequestTimeout/2)
	defer cancel()
	share, err := f.Router.Responses().Hold(waiting, 2*int64(proto.Size(resp)))
	if err != nil {
		return nil, router.ErrTimeout // a write is applied, so the error must not invite a retry
	}
	return share, nil
}

// beforeRead returns when a request that only reads may run on the local cluster. afterRead needs its result.
func (f forwarder) beforeRead(ctx context.Context, user string, req *mvcc.Request) (standby.Mark, error) {
	began, state := f.Standby.Mark(), f.Standby.State()
	switch {
	case state.Mode == standby.Primary:
		return began, nil
	case req.IsSerializable():
		f.Standby.Expect(ctx, req.Range.GetRevision())
		return began, f.Standby.Complete()
	case state.Source == nil && req.Range != nil && isHealthProbe(req.Range):
		return began, f.Standby.Ready(ctx)
	}
	return began, f.Standby.Linearize(ctx, func() (func(), error) { return f.gate.reserveKeys(ctx, user, req) })
}

// afterRead returns an error if a load or a fence has overtaken a read. The header is nil in a
// stream's chunks but the last.
func (f forwarder) afterRead(ctx context.Context, began standby.Mark, req *mvcc.Request, header *pb.ResponseHeader) error {
	switch {
	case !req.IsSerializable():
		return f.Standby.Current(ctx, began)
	case header == nil:
		return f.Standby.Complete()
	}
	return f.Standby.CompleteAt(header.Revision)
}

// keepAlive renews a lease at the source. etcd's fence does not stop renewals, so a server that is
// cut off from its own cluster must not go on confirming them after a promotion.
func (f forwarder) keepAlive(ctx context.Context, source *standby.Source, id int64) (*pb.LeaseKeepAliveResponse, error) {
	if err := f.authorize(ctx, source, &pb.LeaseKeepAliveRequest{ID: id}); err != nil {
		return nil, err
	}
	var resp *pb.LeaseKeepAliveResponse
	err := f.asCaller(ctx, source, func(s standby.Session) (err error) {
		resp, err = f.renew(ctx, s, id)
		return err
	})
	if err != nil {
		return nil, err
	}
	if _, err := f.Router.Confirm(ctx, placementpb.Unchecked); err != nil {
		return nil, err
	}
	f.fillHeader(resp.Header)
	return resp, nil
}
