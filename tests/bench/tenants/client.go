package main

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// client is a connection whose calls carry a token, unless that is empty.
type client struct {
	conn  *grpc.ClientConn
	token string
}

func (c client) withToken(ctx context.Context) context.Context {
	if c.token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, c.token)
}

// Invoke implements grpc.ClientConnInterface.
func (c client) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	return c.conn.Invoke(c.withToken(ctx), method, req, resp, opts...)
}

// NewStream implements grpc.ClientConnInterface.
func (c client) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return c.conn.NewStream(c.withToken(ctx), desc, method, opts...)
}

func key(i int) []byte { return fmt.Appendf(nil, "/registry/%07d", i) }

// fill gives each client its keys, and checks that it sees just as many.
func fill(ctx context.Context, clients []client, keys, valueBytes int) error {
	const writers, perTxn = 8, 125
	txns := (keys + perTxn - 1) / perTxn
	err := harness.Each(ctx, writers, len(clients)*txns, func(ctx context.Context, _, i int) error {
		txn, first := &pb.TxnRequest{}, i%txns*perTxn
		for k := first; k < min(first+perTxn, keys); k++ {
			txn.Success = append(txn.Success, harness.PutOp(key(k), harness.Value(valueBytes)))
		}
		_, err := pb.NewKVClient(clients[i/txns]).Txn(ctx, txn)
		return err
	})
	if err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	return harness.Each(ctx, writers, len(clients), func(ctx context.Context, _, i int) error {
		resp, err := pb.NewKVClient(clients[i]).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
		if err == nil && resp.Count != int64(keys) {
			err = fmt.Errorf("client %d sees %d keys, want %d", i, resp.Count, keys)
		}
		return err
	})
}

var watchedKey = []byte("/watched")

func openWatch(ctx context.Context, c client) (pb.Watch_WatchClient, error) {
	watch, err := pb.NewWatchClient(c).Watch(ctx)
	if err != nil {
		return nil, err
	}
	_ = watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: watchedKey}}}) // Recv has the reason
	resp, err := watch.Recv()
	if resp.GetCanceled() {
		err = fmt.Errorf("watch: %s", resp.CancelReason)
	}
	return watch, err
}

func renew(stream pb.Lease_LeaseKeepAliveClient, lease int64) error {
	_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}) // Recv has the reason
	resp, err := stream.Recv()
	if err == nil && resp.TTL <= 0 {
		err = errors.New("the lease has expired")
	}
	return err
}
