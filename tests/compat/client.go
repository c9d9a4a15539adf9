package compat

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// Client sends single requests to one server, for suites that compare answers without a Runner.
type Client struct{ side side }

// NewClient returns a client whose calls end after timeout. The caller closes conn.
func NewClient(conn *grpc.ClientConn, timeout time.Duration) *Client {
	return &Client{side{
		patience: timeout, kv: pb.NewKVClient(conn), lease: pb.NewLeaseClient(conn),
		maint: pb.NewMaintenanceClient(conn), cluster: pb.NewClusterClient(conn),
	}}
}

// Call sends the request of a step, which must not be a split or belong to a watch.
func (c *Client) Call(ctx context.Context, op Op) Reply { return Reply{c.side.call(ctx, op)} }

// CallReference is Call for etcd. It sends the request whose answer Hawser must give to op.
func (c *Client) CallReference(ctx context.Context, op Op) Reply {
	return c.Call(ctx, awaitCompaction(referenceOp(op)))
}

// Reply is a response or an error.
type Reply struct{ answer *answer }

// Code returns the gRPC status code.
func (r Reply) Code() codes.Code { return r.answer.code }

// Response returns the response of a reply whose code is OK.
func (r Reply) Response() proto.Message { return r.answer.message }

func (r Reply) String() string { return r.answer.String() }

// DiffReplies lists the differences between two replies to a request, except for D1 and the
// fields that are local to a server.
func DiffReplies(request proto.Message, etcd, hawser Reply) []string {
	return diffAnswers(request, etcd.answer, hawser.answer)
}

// DiffMessages lists all fields in which two messages differ.
func DiffMessages(etcd, hawser proto.Message) []string { return diffMessages(etcd, hawser) }
