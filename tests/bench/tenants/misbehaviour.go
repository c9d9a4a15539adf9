package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// offender is a tenant without limits, with a connection for each of its clients.
type offender struct {
	options
	name    string
	clients []client
}

// way is a behaviour of a tenant. prepare runs before the measurement, and what it opens stays open
// during it. Each client then repeats step, if there is one. An error of a step only pauses its client.
type way struct {
	name    string
	prepare func(context.Context, *offender) error
	step    func(ctx context.Context, o *offender, c client, i int) error
}

// ways begins with the busy tenant, to which the others are compared.
var ways = []way{
	{name: "busy", step: putSmall},
	{name: "frozen-watchers", prepare: freezeWatchers},
	{name: "unread-lists", prepare: leaveUnread(pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})},
	{name: "unread-snapshots", prepare: leaveUnread(pb.Maintenance_Snapshot_FullMethodName, &pb.SnapshotRequest{})},
	{name: "watchers", prepare: func(ctx context.Context, o *offender) error { return o.openWatchers(ctx, key) }, step: putSmall},
	{name: "fan-out", prepare: func(ctx context.Context, o *offender) error {
		return o.openWatchers(ctx, func(i int) []byte { return key(i % fanOutKeys) })
	}, step: func(ctx context.Context, o *offender, c client, i int) error {
		return putSmall(ctx, o, c, i%fanOutKeys)
	}},
	{name: "leases", prepare: grantLeases, step: listLeases},
	{name: "transactions", step: widestTransaction},
	{name: "compactions", step: compactAfterPut},
	{name: "logins", step: logIn},
}

// fanOutKeys have all watchers between them.
const fanOutKeys = 10

// unreadStreams are opened by each client that does not read.
const unreadStreams = 5

func putSmall(ctx context.Context, o *offender, c client, i int) error {
	_, err := pb.NewKVClient(c).Put(ctx, &pb.PutRequest{Key: key(i % o.many), Value: harness.Value(o.valueBytes)})
	return err
}

func (o *offender) putLarge(ctx context.Context, name func(i int) []byte) error {
	for i := range o.megabytes {
		if _, err := pb.NewKVClient(o.clients[0]).Put(ctx, &pb.PutRequest{Key: name(i), Value: harness.Value(1 << 20)}); err != nil {
			return err
		}
	}
	return nil
}

func freezeWatchers(ctx context.Context, o *offender) error {
	for i := range unreadStreams * len(o.clients) {
		if _, err := openWatch(ctx, o.clients[i%len(o.clients)]); err != nil {
			return err
		}
	}
	return o.putLarge(ctx, func(int) []byte { return watchedKey })
}

// leaveUnread stores large values, and makes calls for them whose responses nobody reads.
func leaveUnread(method string, request any) func(context.Context, *offender) error {
	return func(ctx context.Context, o *offender) error {
		if err := o.putLarge(ctx, key); err != nil {
			return err
		}
		for i := range unreadStreams * len(o.clients) {
			stream, err := o.clients[i%len(o.clients)].NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
			if err == nil {
				err = stream.SendMsg(request)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// openWatchers opens many watchers, whose events are read.
func (o *offender) openWatchers(ctx context.Context, keyOf func(i int) []byte) error {
	return harness.Together(ctx, len(o.clients), func(_ context.Context, n int) error {
		stream, err := pb.NewWatchClient(o.clients[n]).Watch(ctx)
		if err != nil {
			return err
		}
		go func() {
			for i := n; i < o.many; i += len(o.clients) {
				_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: keyOf(i)}}}) // Recv has the reason
			}
		}()
		for i := n; i < o.many; i += len(o.clients) {
			if resp, err := stream.Recv(); err != nil || resp.Canceled {
				return fmt.Errorf("watcher %d: %v %s", i, err, resp.GetCancelReason())
			}
		}
		go func() {
			for err := error(nil); err == nil; {
				_, err = stream.Recv()
			}
		}()
		return nil
	})
}

func grantLeases(ctx context.Context, o *offender) error {
	return harness.Each(ctx, 8*len(o.clients), o.many, func(ctx context.Context, n, _ int) error {
		_, err := pb.NewLeaseClient(o.clients[n%len(o.clients)]).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(time.Hour / time.Second)})
		return err
	})
}

// listLeases lists all of them, and renews a thousand.
func listLeases(ctx context.Context, _ *offender, c client, _ int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	listed, err := pb.NewLeaseClient(c).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	if err != nil {
		return err
	}
	stream, err := pb.NewLeaseClient(c).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	renewed := listed.Leases[:min(len(listed.Leases), 1000)]
	for _, l := range renewed {
		_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: l.ID}) // Recv has the reason
	}
	for i := 0; i < len(renewed) && err == nil; i++ {
		_, err = stream.Recv()
	}
	return err
}

// widestTransaction has the most operations and nearly the most bytes that a server takes by default.
func widestTransaction(ctx context.Context, _ *offender, c client, _ int) error {
	txn, value := &pb.TxnRequest{}, harness.Value(11<<10)
	for k := range 128 {
		txn.Success = append(txn.Success, harness.PutOp(key(k), value))
	}
	_, err := pb.NewKVClient(c).Txn(ctx, txn)
	return err
}

func compactAfterPut(ctx context.Context, _ *offender, c client, _ int) error {
	put, err := pb.NewKVClient(c).Put(ctx, &pb.PutRequest{Key: key(0)})
	if err != nil {
		return err
	}
	_, err = pb.NewKVClient(c).Compact(ctx, &pb.CompactionRequest{Revision: put.Header.Revision, Physical: true})
	if errors.Is(err, rpctypes.ErrGRPCCompacted) { // by another of its clients
		return nil
	}
	return err
}

func logIn(ctx context.Context, o *offender, c client, _ int) error {
	_, err := pb.NewAuthClient(c.conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: o.name, Password: password})
	return err
}
