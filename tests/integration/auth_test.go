package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// authNode is a node with authentication on: root may everything, u what permit says,
// v nothing.
type authNode struct {
	*testcluster.Node
	t    *testing.T
	root *clientv3.Client
}

func startWithAuth(t *testing.T, opt testcluster.Options) *authNode {
	t.Helper()
	if opt.Configure == nil {
		opt.Configure = func(c *config.Config) { c.BcryptCost = 4 }
	}
	n := &authNode{Node: testcluster.Start(t, opt), t: t}
	c := n.Client()
	for _, user := range []string{"root", "u", "v"} {
		must(t)(c.UserAdd(t.Context(), user, "pw "+user))
	}
	must(t)(c.UserGrantRole(t.Context(), "root", "root"))
	must(t)(c.RoleAdd(t.Context(), "r"))
	must(t)(c.UserGrantRole(t.Context(), "u", "r"))
	must(t)(c.AuthEnable(t.Context()))
	n.root = n.as("root")
	return n
}

func must(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// as returns a client of a user.
func (n *authNode) as(user string) *clientv3.Client {
	n.t.Helper()
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{n.Inside().ClientAddr()}, DialTimeout: time.Minute, Username: user, Password: "pw " + user, Logger: zap.NewNop(),
		DialOptions: deadline.DialOptions(n.t),
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { c.Close() })
	return c
}

func (n *authNode) permit(kind authpb.Permission_Type, key, end string) {
	n.t.Helper()
	must(n.t)(n.root.RoleGrantPermission(n.t.Context(), "r", key, end, clientv3.PermissionType(kind)))
}

func (n *authNode) revoke(key, end string) {
	n.t.Helper()
	must(n.t)(n.root.RoleRevokePermission(n.t.Context(), "r", key, end))
}

// TestRevokedPermissionIsNeverUsed: after a revoke was acknowledged nothing changes by
// the permission any more, in any range, by whatever way a write goes (one range,
// transactions over several, splits under way), and nobody is refused what is allowed.
func TestRevokedPermissionIsNeverUsed(t *testing.T) {
	t.Parallel()
	n := startWithAuth(t, testcluster.Options{Splits: []string{"k2", "k4", "k6", "k8"}})
	const start, end = "k", "l"
	n.permit(clientv3.PermReadWrite, start, end)
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	var written, refused atomic.Int64
	u := n.as("u")
	writer := func(write func(i int) error) {
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				switch err := write(i); {
				case err == nil:
					written.Add(1)
				case errors.Is(err, rpctypes.ErrPermissionDenied):
					refused.Add(1)
				case ctx.Err() == nil:
					t.Errorf("write: %v", err)
					return
				}
			}
		})
	}
	for w := range 3 {
		writer(func(i int) error {
			_, err := u.Put(ctx, fmt.Sprintf("k%d", (i+3*w)%10), "v")
			return err
		})
		writer(func(i int) error { // over ranges
			_, err := u.Txn(ctx).Then(clientv3.OpPut(fmt.Sprintf("k%d", (i+w)%10), "t"), clientv3.OpPut(fmt.Sprintf("k%d", (i+w+5)%10), "t")).Commit()
			return err
		})
	}
	writer(func(i int) error { // a write that may change nothing, and turns into a read
		_, err := u.Txn(ctx).If(clientv3.Compare(clientv3.Version("k1"), "=", i%2)).Then(clientv3.OpPut("k3", "c")).Commit()
		return err
	})
	root := n.as("root")
	writers.Go(func() { // somebody who is allowed all the time
		for i := 0; ctx.Err() == nil; i++ {
			if _, err := root.Put(ctx, "m", "v"); err != nil && ctx.Err() == nil {
				t.Errorf("root: %v", err)
				return
			}
		}
	})
	admin := adminpb.NewAdminClient(n.root.ActiveConnection())
	newest := func() int64 {
		t.Helper()
		resp, err := n.root.Get(t.Context(), start, clientv3.WithRange(end))
		if err != nil {
			t.Fatal(err)
		}
		last := int64(0)
		for _, kv := range resp.Kvs {
			last = max(last, kv.ModRevision)
		}
		return last
	}
	for round := range 12 {
		before := written.Load()
		testcluster.Wait(t, func() string { return "writes" }, func() bool { return written.Load() > before+20 })
		switch round % 3 {
		case 0:
			n.revoke(start, end)
		case 1:
			must(t)(n.root.UserRevokeRole(t.Context(), "u", "r"))
		case 2: // to read is not enough
			n.permit(clientv3.PermRead, start, end)
		}
		at := newest()
		if round%4 == 0 {
			must(t)(admin.SplitRange(withToken(t, n.root), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(fmt.Sprintf("k%d5", round/2))}}))
		}
		gone := refused.Load()
		testcluster.Wait(t, func() string { return "refusals" }, func() bool { return refused.Load() > gone+30 })
		if now := newest(); now != at {
			t.Fatalf("round %d: written at revision %d after the revoke was acknowledged at %d", round, now, at)
		}
		switch round % 3 {
		case 0, 2:
			n.permit(clientv3.PermReadWrite, start, end)
		case 1:
			must(t)(n.root.UserGrantRole(t.Context(), "u", "r"))
		}
	}
	stop()
	writers.Wait()
}

// withToken returns a context with the token of the client's user, for calls that its
// own client does not know.
func withToken(t *testing.T, c *clientv3.Client) context.Context {
	t.Helper()
	resp, err := c.Authenticate(t.Context(), c.Username, c.Password)
	if err != nil {
		t.Fatal(err)
	}
	return metadata.AppendToOutgoingContext(t.Context(), "token", resp.Token)
}

// TestPublishedAdvisories: what could be done in some etcd in spite of permissions.
func TestPublishedAdvisories(t *testing.T) {
	t.Parallel()
	n := startWithAuth(t, testcluster.Options{Splits: []string{"b", "m"}})
	n.permit(clientv3.PermReadWrite, "a", "")
	n.permit(clientv3.PermWrite, "w", "")
	must(t)(n.root.Put(t.Context(), "secret", "s"))
	must(t)(n.root.Put(t.Context(), "w", "s"))
	conn := n.Client().ActiveConnection()
	kv, maint, cluster, auth := pb.NewKVClient(conn), pb.NewMaintenanceClient(conn), pb.NewClusterClient(conn), pb.NewAuthClient(conn)
	leases, locks, elections := pb.NewLeaseClient(conn), lpb.NewLockClient(conn), epb.NewElectionClient(conn)
	must(t)(leases.LeaseGrant(withToken(t, n.root), &pb.LeaseGrantRequest{ID: 7, TTL: 3600}))
	must(t)(n.root.Put(t.Context(), "secret/leased", "s", clientv3.WithLease(7)))
	admin := adminpb.NewAdminClient(conn)
	nobody, u := t.Context(), withToken(t, n.as("u"))
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	}
	nest := func(ops ...*pb.RequestOp) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: ops}}}
	}
	txn := func(ctx context.Context, t *pb.TxnRequest) error { _, err := kv.Txn(ctx, t); return err }
	watch := func(ctx context.Context, key, end string) error {
		ctx, cancel := context.WithTimeout(ctx, deadline.Limit)
		defer cancel()
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		if err != nil {
			return err
		}
		defer stream.CloseSend()
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
			Key: []byte(key), RangeEnd: []byte(end)}}}); err != nil {
			return err
		}
		resp, err := stream.Recv()
		if err == nil && resp.Canceled {
			return errors.New(resp.CancelReason)
		}
		return err
	}
	keepAlive := func(ctx context.Context) error {
		stream, err := leases.LeaseKeepAlive(ctx)
		if err != nil {
			return err
		}
		defer stream.CloseSend()
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: 7}); err != nil {
			return err
		}
		return second(stream.Recv())
	}
	for _, c := range []struct {
		what string
		err  error
	}{
		// CVE-2023-32082: the keys of a lease are told to who may not read them; and a lease is
		// used by who may not write its keys.
		{"the keys of a lease", second(leases.LeaseTimeToLive(u, &pb.LeaseTimeToLiveRequest{ID: 7, Keys: true}))},
		{"a list of leases", second(leases.LeaseLeases(u, &pb.LeaseLeasesRequest{}))},
		{"an end of a lease", second(leases.LeaseRevoke(u, &pb.LeaseRevokeRequest{ID: 7}))},
		{"a renewal of a lease", keepAlive(u)},
		{"another key of a lease", second(kv.Put(u, &pb.PutRequest{Key: []byte("a"), Lease: 7}))},
		{"another key of a lease, nested", txn(u, &pb.TxnRequest{Success: []*pb.RequestOp{nest(&pb.RequestOp{
			Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a"), Lease: 7}}})}})},
		// What the server does for a caller it does as the caller.
		{"a lock", second(locks.Lock(u, &lpb.LockRequest{Name: []byte("secret")}))},
		{"an end of a lock", second(locks.Unlock(u, &lpb.UnlockRequest{Key: []byte("secret")}))},
		{"a candidature", second(elections.Campaign(u, &epb.CampaignRequest{Name: []byte("secret")}))},
		{"a leader", second(elections.Leader(u, &epb.LeaderRequest{Name: []byte("secret")}))},
		// CVE-2026-33343: what is nested in a transaction is not looked at.
		{"a put nested in a branch that is not taken", txn(u, &pb.TxnRequest{Success: []*pb.RequestOp{nest(nest(put("secret")))}})},
		{"a compare nested in a transaction", txn(u, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte("secret"), Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: []byte("s")}}}}}}}})},
		{"a put in the branch that is not taken", txn(u, &pb.TxnRequest{Failure: []*pb.RequestOp{put("secret")}})},
		{"a compare", txn(u, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("secret")}}})},
		{"a compare of an interval", txn(u, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a"), RangeEnd: []byte{0}}}})},
		// prev_kv tells what was there.
		{"a put with prev_kv", second(kv.Put(u, &pb.PutRequest{Key: []byte("w"), PrevKv: true}))},
		{"a delete with prev_kv", second(kv.DeleteRange(u, &pb.DeleteRangeRequest{Key: []byte("w"), PrevKv: true}))},
		{"a put with prev_kv in a transaction", txn(u, &pb.TxnRequest{Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("w"), PrevKv: true}}}}})},
		// GHSA-xg4h-6gfc-h4m8: an open range end is taken for one key.
		{"a watch with an open end", watch(u, "a", "\x00")},
		{"a watch of everything", watch(u, "", "\x00")},
		{"a watch of a prefix", watch(u, "s", "t")},
		{"a watch of another key", watch(u, "secret", "")},
		{"a read with an open end", second(kv.Range(u, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}}))},
		{"a serializable read", second(kv.Range(u, &pb.RangeRequest{Key: []byte("secret"), Serializable: true}))},
		{"a count", second(kv.Range(u, &pb.RangeRequest{Key: []byte("s"), RangeEnd: []byte("t"), CountOnly: true}))},
		{"a delete with an open end", second(kv.DeleteRange(u, &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte{0}}))},
		// CVE-2026-33413: calls about the cluster that nobody's permission was asked for.
		{"a compaction", second(kv.Compact(u, &pb.CompactionRequest{Revision: 2}))},
		{"a hash", second(maint.HashKV(u, &pb.HashKVRequest{}))},
		{"a hash of all", second(maint.Hash(u, &pb.HashRequest{}))},
		{"a defragmentation", second(maint.Defragment(u, &pb.DefragmentRequest{}))},
		{"an alarm", second(maint.Alarm(u, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}))},
		{"an end of an alarm", second(maint.Alarm(u, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE}))},
		{"another leader", second(maint.MoveLeader(u, &pb.MoveLeaderRequest{}))},
		{"a downgrade", second(maint.Downgrade(u, &pb.DowngradeRequest{}))},
		{"a new member", second(cluster.MemberAdd(u, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}}))},
		{"a member less", second(cluster.MemberRemove(u, &pb.MemberRemoveRequest{}))},
		{"all users", second(auth.UserList(u, &pb.AuthUserListRequest{}))},
		{"another user", second(auth.UserGet(u, &pb.AuthUserGetRequest{Name: "root"}))},
		{"another role", second(auth.RoleGet(u, &pb.AuthRoleGetRequest{Role: "root"}))},
		{"more permission", second(auth.RoleGrantPermission(u, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{Key: []byte("secret")}}))},
		{"another password", second(auth.UserChangePassword(u, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "x"}))},
		{"no authentication", second(auth.AuthDisable(u, &pb.AuthDisableRequest{}))},
		// Hawser's own service.
		{"a list of ranges", second(admin.ListRanges(u, &adminpb.ListRangesRequest{}))},
		{"a description of a range", second(admin.DescribeRange(u, &adminpb.DescribeRangeRequest{RangeId: 1}))},
		{"what the server is", second(admin.ServerInfo(u, &adminpb.ServerInfoRequest{}))},
		{"a split", second(admin.SplitRange(u, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte("x")}}))},
	} {
		if c.err == nil || !strings.Contains(c.err.Error(), "permission denied") {
			t.Errorf("%s: %v", c.what, c.err)
		}
	}
	for what, err := range map[string]error{
		"a list of members": second(cluster.MemberList(nobody, &pb.MemberListRequest{})),
		"the status":        second(maint.Status(nobody, &pb.StatusRequest{})),
		"alarms":            second(maint.Alarm(nobody, &pb.AlarmRequest{})),
		"a read":            second(kv.Range(nobody, &pb.RangeRequest{Key: []byte("a")})),
		"a put":             second(kv.Put(nobody, &pb.PutRequest{Key: []byte("a")})),
		"a compaction":      second(kv.Compact(nobody, &pb.CompactionRequest{Revision: 2})),
		"all users":         second(auth.UserList(nobody, &pb.AuthUserListRequest{})),
		"ranges":            second(admin.ListRanges(nobody, &adminpb.ListRangesRequest{})),
		"a watch":           watch(nobody, "a", ""),
		"a lease":           second(leases.LeaseGrant(nobody, &pb.LeaseGrantRequest{TTL: 10})),
		"an end of a lease": second(leases.LeaseRevoke(nobody, &pb.LeaseRevokeRequest{ID: 7})),
		"a time to live":    second(leases.LeaseTimeToLive(nobody, &pb.LeaseTimeToLiveRequest{ID: 7})),
		"a renewal":         keepAlive(nobody),
		"a lock":            second(locks.Lock(nobody, &lpb.LockRequest{Name: []byte("a")})),
	} {
		if err == nil || !strings.Contains(err.Error(), "user name is empty") {
			t.Errorf("%s by nobody: %v", what, err)
		}
	}
	// And what is allowed is.
	for what, err := range map[string]error{
		"a read": second(kv.Range(u, &pb.RangeRequest{Key: []byte("a")})), "a put": second(kv.Put(u, &pb.PutRequest{Key: []byte("w")})),
		"a watch": watch(u, "a", ""), "own roles": second(auth.UserGet(u, &pb.AuthUserGetRequest{Name: "u"})),
		"own role": second(auth.RoleGet(u, &pb.AuthRoleGetRequest{Role: "r"})), "members": second(cluster.MemberList(u, &pb.MemberListRequest{})),
		"a lease": second(leases.LeaseGrant(u, &pb.LeaseGrantRequest{TTL: 10})), "a time to live": second(leases.LeaseTimeToLive(u, &pb.LeaseTimeToLiveRequest{ID: 7})),
		"whether it is on": second(auth.AuthStatus(nobody, &pb.AuthStatusRequest{})),
	} {
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func second[T any](_ T, err error) error { return err }

// A token that ended because authentication was turned off is not good again after a restart,
// though its signature is right.
func TestVoidTokenStaysVoidOverARestart(t *testing.T) {
	t.Parallel()
	n := startWithAuth(t, testcluster.Options{})
	n.permit(clientv3.PermReadWrite, "a", "b")
	token := withToken(t, n.as("u"))
	if _, err := n.as("root").AuthDisable(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Client().AuthEnable(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.Kill()
	n.Restart()
	_, err := pb.NewKVClient(n.Client().ActiveConnection()).Range(token, &pb.RangeRequest{Key: []byte("a")})
	if !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
		t.Errorf("a token of before: %v", err)
	}
}

// Users, roles, permissions, simple tokens and that it is on outlive the process.
func TestAuthenticationOutlivesTheProcess(t *testing.T) {
	t.Parallel()
	n := startWithAuth(t, testcluster.Options{})
	n.permit(clientv3.PermReadWrite, "a", "b")
	token := withToken(t, n.as("u"))
	for _, end := range []func(){n.Close, n.Kill} {
		end()
		n.Restart()
		// It names its user, and all nodes know the key that it is signed with (etcd/A3).
		if _, err := pb.NewKVClient(n.Client().ActiveConnection()).Range(token, &pb.RangeRequest{Key: []byte("a")}); err != nil {
			t.Errorf("a token of before: %v", err)
		}
		if _, err := n.Client().Get(t.Context(), "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("nobody: %v", err)
		}
		u := n.as("u")
		if _, err := u.Put(t.Context(), "a", "1"); err != nil {
			t.Error(err)
		}
		if _, err := u.Get(t.Context(), "b"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("what is not permitted: %v", err)
		}
		root := n.as("root")
		if users, err := root.UserList(t.Context()); err != nil || fmt.Sprint(users.Users) != "[root u v]" {
			t.Errorf("%v, %v", users, err)
		}
		// Health needs no token.
		resp, err := http.Get("http://" + n.Inside().ClientAddr() + "/health")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Errorf("health: %s", resp.Status)
		}
	}
}

// Who tries passwords costs a quarter of the cores, one at least, and no other waits
// for him: not those with tokens, nor one who comes with the right password.
func TestWrongPasswordsHoldNobodyUp(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	n := startWithAuth(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 8 }})
	n.permit(clientv3.PermReadWrite, "a", "b")
	u := n.as("u")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var attackers sync.WaitGroup
	auth := pb.NewAuthClient(n.Client().ActiveConnection())
	var tried atomic.Int64
	for range 50 {
		attackers.Go(func() {
			for ctx.Err() == nil {
				for _, user := range []string{"root", "nobody"} {
					if _, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: "wrong"}); err == nil {
						t.Error("a wrong password was taken")
					}
					tried.Add(1)
				}
			}
		})
	}
	testcluster.Wait(t, func() string { return "attackers" }, func() bool { return tried.Load() > 100 })
	// 51 wait for root's and nobody's turns; v's comes after one of each.
	before := tried.Load()
	v := n.as("v")
	if during := tried.Load() - before; during > 40 {
		t.Errorf("%d wrong passwords were tried before one that was right", during)
	}
	for i := range 200 {
		if _, err := u.Put(t.Context(), "a", fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := v.Get(t.Context(), "a"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("v: %v", err)
	}
	stop()
	attackers.Wait()
}
