package forward

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Client makes calls at a source for the clients of a server.
type Client struct{ *proxy.Config }

var errNoHeader = errors.New("hawser: the response of the source has no header")

// Invoke makes a unary call at the source. The response keeps the source's revision, and names this member.
func (c Client) Invoke(ctx context.Context, s standby.Session, method string, req proto.Message, resp proxy.Response) error {
	if err := s.Call(ctx, method, req, resp, grpc.MaxCallRecvMsgSize(c.MaxResponse())); err != nil {
		return err
	}
	if resp.GetHeader() == nil {
		return errNoHeader
	}
	c.SignHeader(resp.GetHeader())
	return nil
}

// Renew is Invoke for the renewal of a lease.
func (c Client) Renew(ctx context.Context, s standby.Session, id int64) (*pb.LeaseKeepAliveResponse, error) {
	theirs, err := s.KeepAlive(ctx, id)
	if err != nil {
		return nil, err
	}
	resp := &pb.LeaseKeepAliveResponse{Header: &pb.ResponseHeader{Revision: theirs.GetHeader().GetRevision()}, ID: id, TTL: theirs.TTL}
	c.SignHeader(resp.Header)
	return resp, nil
}

// MaxResponse allows for a response being in memory twice, decoded and encoded.
func (c Client) MaxResponse() int {
	return int(min(c.Router.Responses().Limit(), proxy.MaxSendBytes) / 2)
}

// CallOf returns the call that makes a request of the KV service, and a result that has its response.
func CallOf(req *mvcc.Request) (_ *mvcc.Result, method string, message proto.Message, _ proxy.Response) {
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

// Count waits until the budget of responses has room for one of the source.
func (c Client) Count(ctx context.Context, resp proto.Message) (*router.Share, error) {
	waiting, cancel := context.WithTimeout(ctx, c.RequestTimeout/2)
	defer cancel()
	share, err := c.Router.Responses().Hold(waiting, 2*int64(proto.Size(resp)))
	if err != nil {
		return nil, router.ErrTimeout // a write is applied, so the error must not invite a retry
	}
	return share, nil
}
