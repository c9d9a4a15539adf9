package costs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// marker is the key whose next change ends a watch.
const marker = "t/k/marker"

// call sends the request of an operation on its route, and reads the whole answer.
func (c *cluster) call(o operation) error {
	method := methods[o.name]
	if method == nil {
		return errors.New("no such method")
	}
	request := o.message(c.t, func(name string) any { return c.variables[name] })
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	server, wrapping, _ := strings.Cut(o.route, "+")
	if token := cmp.Or(c.tokens[server], c.tokens["root"]); token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
	}
	if wrapping != "" {
		method = methods["KV/Txn"]
		request = inTxn(request, wrapping == "write")
	}
	switch server {
	case "gateway":
		return c.post(ctx, o.name, request)
	case "proxy":
		return c.exchange(ctx, c.proxy.ActiveConnection(), method, request)
	}
	return c.exchange(ctx, c.member.ActiveConnection(), method, request)
}

// inTxn wraps a range or a transaction in a transaction, after a put among the keys if it is to write.
func inTxn(request proto.Message, write bool) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	if write {
		txn.Success = []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(marker)}}}}
	}
	op := &pb.RequestOp{}
	switch r := request.(type) {
	case *pb.RangeRequest:
		op.Request = &pb.RequestOp_RequestRange{RequestRange: r}
	case *pb.TxnRequest:
		op.Request = &pb.RequestOp_RequestTxn{RequestTxn: r}
	}
	txn.Success = append(txn.Success, op)
	return txn
}

// exchange makes a call of any kind. It leaves an endless stream when that has caught up.
func (c *cluster) exchange(ctx context.Context, conn *grpc.ClientConn, m protoreflect.MethodDescriptor, request proto.Message) error {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: m.IsStreamingClient()},
		fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()), grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(1<<30))
	if err != nil {
		return err
	}
	if err := stream.SendMsg(request); err != nil {
		return err
	}
	if m.Name() == "Watch" {
		return c.catchUp(ctx, stream)
	}
	for {
		response := newMessage(m.Output())
		if err := stream.RecvMsg(response); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		c.learn(request, response)
		if m.IsStreamingClient() || m.Name() == "Observe" {
			return nil
		}
	}
}

// learn keeps what later requests need of a response.
func (c *cluster) learn(request, response proto.Message) {
	switch r := response.(type) {
	case *pb.AuthenticateResponse:
		c.tokens[request.(*pb.AuthenticateRequest).Name] = r.Token
	case *pb.AuthDisableResponse:
		clear(c.tokens)
	case interface{ GetHeader() *pb.ResponseHeader }:
		c.variables["now"] = max(c.variables["now"].(int64), r.GetHeader().GetRevision())
	}
}

// catchUp changes the marker, and reads a watch up to that event.
func (c *cluster) catchUp(ctx context.Context, stream grpc.ClientStream) error {
	var marked int64
	for {
		response := &pb.WatchResponse{}
		if err := stream.RecvMsg(response); err != nil {
			return err
		}
		switch n := len(response.Events); {
		case response.Canceled:
			return fmt.Errorf("the watch was canceled: %v", response)
		case response.Created:
			put, err := c.member.Put(ctx, marker, "")
			if err != nil {
				return err
			}
			marked = put.Header.Revision
		case n > 0 && response.Events[n-1].Kv.ModRevision >= marked:
			return nil
		}
	}
}

// post makes a call of the KV service through the JSON gateway.
func (c *cluster) post(ctx context.Context, method string, request proto.Message) error {
	body, err := protojson.Marshal(request)
	if err != nil {
		return err
	}
	url := fmt.Sprintf("http://%s/v3/%s", c.node.Inside().ClientAddr(), strings.ToLower(method))
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", c.tokens["root"])
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}
