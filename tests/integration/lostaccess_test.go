package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// slowConn returns a connection whose windows do not grow, so that a server gets only 64 KiB ahead of its reader.
func (n *authNode) slowConn() *grpc.ClientConn {
	conn, err := grpc.NewClient(n.Inside().ClientAddr(), deadline.DialOptions(n.t, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10), grpc.WithStaticConnWindowSize(64<<10))...)
	must(n.t)(nil, err)
	n.t.Cleanup(func() { conn.Close() })
	return conn
}

// watchKeys returns a stream with a watcher for each key. Their ids count from 0.
func watchKeys(ctx context.Context, t *testing.T, conn *grpc.ClientConn, keys ...string) pb.Watch_WatchClient {
	t.Helper()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	must(t)(nil, err)
	for _, key := range keys {
		must(t)(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}}))
		if r, err := stream.Recv(); err != nil || r.Canceled {
			t.Fatalf("the watcher of %s: %v, %v", key, r, err)
		}
	}
	return stream
}

// drain reads a stream to its end, and returns that.
func drain(stream grpc.ClientStream, into any) (err error) {
	for err == nil {
		err = stream.RecvMsg(into)
	}
	return rpctypes.Error(err)
}

func TestStreamsEndWithTheirUsersAccess(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	for name, tc := range map[string]struct {
		change func(*authNode) (any, error)
		want   error
		// endsLogin says that a stream ends although it reads nothing.
		endsLogin bool
	}{
		"user deleted":       {func(n *authNode) (any, error) { return n.root.UserDelete(ctx, "u") }, rpctypes.ErrPermissionDenied, true},
		"password changed":   {func(n *authNode) (any, error) { return n.root.UserChangePassword(ctx, "u", "new") }, rpctypes.ErrInvalidAuthToken, true},
		"role revoked":       {func(n *authNode) (any, error) { return n.root.UserRevokeRole(ctx, "u", "r") }, rpctypes.ErrPermissionDenied, false},
		"role deleted":       {func(n *authNode) (any, error) { return n.root.RoleDelete(ctx, "r") }, rpctypes.ErrPermissionDenied, false},
		"permission revoked": {func(n *authNode) (any, error) { return n.root.RoleRevokePermission(ctx, "r", "k", "l") }, rpctypes.ErrPermissionDenied, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := startWithAuth(t, testcluster.Options{})
			n.permit(clientv3.PermReadWrite, "k", "l")
			for i := range 8 {
				must(t)(n.root.Put(ctx, fmt.Sprint("k-large", i), strings.Repeat("v", 1<<20)))
			}
			lease, err := n.root.Grant(ctx, 600)
			must(t)(nil, err)
			must(t)(n.root.Put(ctx, "k-election/first", "leader"))
			u, conn := withToken(t, n.as("u")), n.slowConn()

			watch := watchKeys(u, t, conn, "k1", "k2")
			observe, err := epb.NewElectionClient(conn).Observe(u, &epb.LeaderRequest{Name: []byte("k-election")})
			must(t)(nil, err)
			must(t)(observe.Recv())
			chunks, err := pb.NewKVClient(n.slowConn()).RangeStream(u, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
			must(t)(nil, err)
			must(t)(chunks.Header())
			keepAlive, err := pb.NewLeaseClient(conn).LeaseKeepAlive(u)
			must(t)(nil, err)
			renewal := &pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}
			must(t)(nil, keepAlive.Send(renewal))
			must(t)(keepAlive.Recv())
			locked := make(chan error, 1)
			go func() {
				_, err := lpb.NewLockClient(conn).Lock(u, &lpb.LockRequest{Name: []byte("k-election"), Lease: int64(lease.ID)})
				locked <- err
			}()
			testcluster.Wait(t, func() string { return "the waiter's key" }, func() bool {
				r, err := n.root.Get(ctx, "k-election/", clientv3.WithPrefix())
				return err == nil && r.Count == 2
			})

			must(t)(tc.change(n))
			must(t)(n.root.Put(ctx, "k1", "secret"))
			must(t)(n.root.Put(ctx, "k-election/first", "secret"))
			if !tc.endsLogin {
				must(t)(nil, keepAlive.Send(renewal))
			}
			for stream, err := range map[string]error{
				"watch": second(watch.Recv()), "observe": second(observe.Recv()), "keep-alive": second(keepAlive.Recv()),
			} {
				if !errors.Is(rpctypes.Error(err), tc.want) {
					t.Errorf("%s: %v, want %v", stream, err, tc.want)
				}
			}
			if err := deadline.Receive(t, locked); err == nil {
				t.Error("the waiter has got the lock")
			}
			if err := drain(chunks, new(pb.RangeStreamResponse)); !errors.Is(err, tc.want) {
				t.Errorf("range stream: %v, want %v", err, tc.want)
			}
		})
	}
}

func TestSnapshotEndsWithTheRoleRoot(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, testcluster.Options{}), t.Context()
	must(t)(n.root.UserGrantRole(ctx, "u", "root"))
	must(t)(n.root.Put(ctx, "k", strings.Repeat("v", 1<<20)))
	snapshot, err := pb.NewMaintenanceClient(n.slowConn()).Snapshot(withToken(t, n.as("u")), &pb.SnapshotRequest{})
	must(t)(nil, err)
	must(t)(snapshot.Header())
	must(t)(n.root.UserRevokeRole(ctx, "u", "root"))
	if err := drain(snapshot, new(pb.SnapshotResponse)); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Error(err)
	}
}

// The client is slow, so the later events of its lost watcher are queued behind earlier ones.
func TestOnlyTheWatcherThatLostItsPermissionEnds(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, testcluster.Options{}), t.Context()
	n.permit(clientv3.PermRead, "kept", "")
	n.permit(clientv3.PermRead, "lost", "")
	stream := watchKeys(withToken(t, n.as("u")), t, n.slowConn(), "kept", "lost")
	const large = 4
	for range large {
		must(t)(n.root.Put(ctx, "kept", strings.Repeat("v", 256<<10)))
	}
	n.revoke("lost", "")
	must(t)(n.root.Put(ctx, "lost", "secret"))
	must(t)(n.root.Put(ctx, "kept", "last"))
	for events, reason := 0, ""; events <= large || reason == ""; {
		r, err := stream.Recv()
		must(t)(nil, err)
		if r.Canceled != (r.WatchId == 1) || r.Canceled && r.CancelReason != rpctypes.ErrPermissionDenied.Error() {
			t.Fatalf("%.200v", r)
		}
		events, reason = events+len(r.Events), reason+r.CancelReason
	}
	n.permit(clientv3.PermWrite, "kept", "") // It replaces the permission to read.
	if _, err := stream.Recv(); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("after the last permission: %v", err)
	}
}

func TestPermittedWatchOutlivesItsTokenAndOtherChanges(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key")
	must(t)(nil, os.WriteFile(key, []byte("a secret that is long enough for HS256"), 0o600))
	n := startWithAuth(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.AuthToken = 4, "jwt,sign-method=HS256,ttl=5s,priv-key="+key }})
	n.permit(clientv3.PermRead, "k", "")
	ctx, conn, u := t.Context(), n.slowConn(), withToken(t, n.as("u"))
	stream := watchKeys(u, t, conn, "k")
	testcluster.Wait(t, func() string { return "the token's end" }, func() bool {
		return errors.Is(second(pb.NewKVClient(conn).Range(u, &pb.RangeRequest{Key: []byte("k")})), rpctypes.ErrGRPCInvalidAuthToken)
	})
	must(t)(n.root.UserDelete(ctx, "v"))
	n.permit(clientv3.PermRead, "j", "l")
	n.revoke("k", "")
	must(t)(n.root.Put(ctx, "k", "v"))
	if r, err := stream.Recv(); len(r.GetEvents()) != 1 {
		t.Errorf("%v, %v", r, err)
	}
}

// clientv3 logs in again when its stream ends with Unavailable.
func TestWatchResumesIfItsClientHasThePassword(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, testcluster.Options{}), t.Context()
	n.permit(clientv3.PermRead, "k", "")
	must(t)(n.root.AuthDisable(ctx))
	watch := func(c *clientv3.Client) clientv3.WatchChan {
		w := c.Watch(ctx, "k", clientv3.WithCreatedNotify())
		deadline.Receive(t, w)
		return w
	}
	known, anonymous := watch(n.as("u")), watch(n.Client())
	next := func(w clientv3.WatchChan) clientv3.WatchResponse {
		must(t)(n.root.Put(ctx, "k", "v"))
		return deadline.Receive(t, w)
	}
	must(t)(n.Client().AuthEnable(ctx))
	if r := next(known); len(r.Events) != 1 {
		t.Errorf("after authentication was turned on: %v", r.Err())
	}
	if r := deadline.Receive(t, anonymous); len(r.Events) > 0 || !strings.Contains(fmt.Sprint(r.Err()), "user name is empty") {
		t.Errorf("without a login: %v, %v", r.Events, r.Err())
	}
	must(t)(n.root.UserChangePassword(ctx, "u", "pw u"))
	if r := next(known); len(r.Events) != 1 {
		t.Errorf("after the same password was set again: %v", r.Err())
	}
	must(t)(n.root.UserChangePassword(ctx, "u", "another"))
	if r := next(known); !errors.Is(r.Err(), rpctypes.ErrAuthFailed) {
		t.Errorf("with the old password: %v, %v", r.Events, r.Err())
	}
}

func TestWatchOfATenantEndsWithItsUsersPassword(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, testcluster.Options{}), t.Context()
	must(t)(adminpb.NewTenantsClient(n.root.ActiveConnection()).CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "a", Prefix: []byte("/a/"), Users: []string{"u", "v"}}))
	u, v := watchKeys(withToken(t, n.as("u")), t, n.slowConn(), "k"), watchKeys(withToken(t, n.as("v")), t, n.slowConn(), "k")
	must(t)(n.root.UserChangePassword(ctx, "u", "new"))
	must(t)(n.root.Put(ctx, "/a/k", "v"))
	if r, err := u.Recv(); !errors.Is(rpctypes.Error(err), rpctypes.ErrInvalidAuthToken) {
		t.Errorf("with the old password: %v, %v", r, err)
	}
	must(t)(v.Recv())
	must(t)(n.root.UserDelete(ctx, "v"))
	if r, err := v.Recv(); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("of a deleted user: %v, %v", r, err)
	}
}
