package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Whatever a server accepts must survive every route of save and restore. These tests send seeded
// requests from the edges of the API, valid or not, and compare what each user is told afterwards.

const (
	// longestEtcdName is bbolt's limit on a key. etcd crashes on a longer name.
	longestEtcdName = 32768
	// largeBytes is just below the default limit on a request.
	largeBytes = 1536<<10 - 256
)

var (
	oddKeys   = []string{"", "\x00", "\x00\x00", "a", "a\x00", "b", "c", "\xff", "\xff\xff"}
	oddUsers  = []string{"u", "\x00", "ü \n", strings.Repeat("u", longestEtcdName)}
	oddRoles  = []string{"r", "R\x00", "deleted", strings.Repeat("r", longestEtcdName)}
	oddLeases = []int64{1, -1, math.MaxInt64, math.MinInt64}
	oddAccess = []authpb.Permission_Type{0, 1, 2, 0, 1, 2, 3, -1, math.MaxInt32}
)

// login connects as a user of oddClient, or anonymously.
func login(t testing.TB, endpoint, user string) (*clientv3.Client, error) {
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{endpoint}, Username: user, Password: "password", Logger: zap.NewNop(), DialTimeout: hangLimit,
		DialOptions: []grpc.DialOption{grpc.WithDefaultCallOptions(grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(math.MaxInt32))},
	})
	if err == nil {
		t.Cleanup(func() { _ = c.Close() })
	}
	return c, err
}

// oddClient sends requests without the checks of etcd's client.
type oddClient struct {
	pb.KVClient
	pb.AuthClient
	pb.LeaseClient
	t      *testing.T
	ctx    context.Context
	random *rand.Rand
}

func newOddClient(t *testing.T, endpoint string, seed uint64) *oddClient {
	conn := must(login(t, endpoint, ""))(t).ActiveConnection()
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	t.Cleanup(cancel)
	return &oddClient{pb.NewKVClient(conn), pb.NewAuthClient(conn), pb.NewLeaseClient(conn), t, ctx, rand.New(rand.NewPCG(seed, 0))}
}

func pick[T any](c *oddClient, from []T) T { return from[c.random.IntN(len(from))] }

func (c *oddClient) key() []byte { return []byte(pick(c, oddKeys)) }

// try allows the server to reject a request.
func (c *oddClient) try(_ any, err error) {
	c.t.Helper()
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
		c.t.Fatal(err)
	}
}

func (c *oddClient) write() *pb.RequestOp {
	if c.random.IntN(4) == 0 {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: c.key(), RangeEnd: c.key()}}}
	}
	put := &pb.PutRequest{Key: c.key(), Value: c.key(), Lease: pick(c, oddLeases) * c.random.Int64N(2)}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func (c *oddClient) grant(role string, access authpb.Permission_Type, key, end []byte) (any, error) {
	return c.RoleGrantPermission(c.ctx, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{PermType: access, Key: key, RangeEnd: end}})
}

// sendRandom may be called again. It ends with a compaction and a put.
func (c *oddClient) sendRandom() {
	for i, user := range oddUsers {
		c.try(c.UserAdd(c.ctx, &pb.AuthUserAddRequest{Name: user, Password: "password"}))
		c.try(c.RoleAdd(c.ctx, &pb.AuthRoleAddRequest{Name: oddRoles[i]}))
		c.try(c.UserGrantRole(c.ctx, &pb.AuthUserGrantRoleRequest{User: user, Role: oddRoles[i]}))
		c.try(c.LeaseGrant(c.ctx, &pb.LeaseGrantRequest{ID: oddLeases[i], TTL: pick(c, []int64{leaseTTL, clientv3.MaxLeaseTTL})}))
	}
	// The first is what etcd 3.4 stores for a grant of the empty prefix.
	c.try(c.grant(oddRoles[0], authpb.Permission_READWRITE, nil, []byte{0}))
	c.try(c.grant(oddRoles[1], 3, []byte("a"), []byte{0}))
	for range 12 {
		c.try(c.grant(pick(c, oddRoles), pick(c, oddAccess), c.key(), c.key()))
		c.try(c.Txn(c.ctx, &pb.TxnRequest{Success: []*pb.RequestOp{c.write(), c.write(), c.write()}[c.random.IntN(3):]}))
	}
	c.try(c.UserGrantRole(c.ctx, &pb.AuthUserGrantRoleRequest{User: pick(c, oddUsers), Role: pick(c, oddRoles)}))
	c.try(c.RoleDelete(c.ctx, &pb.AuthRoleDeleteRequest{Role: "deleted"}))
	c.try(c.LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: pick(c, oddLeases)}))
	must(c.Put(c.ctx, &pb.PutRequest{Key: []byte("last")}))(c.t)
}

func (c *oddClient) sendLargest() {
	large := []byte(strings.Repeat("\x00\xff", largeBytes/2))
	must(c.Put(c.ctx, &pb.PutRequest{Key: []byte("large"), Value: large}))(c.t)
	must(c.Put(c.ctx, &pb.PutRequest{Key: large}))(c.t)
	must(c.grant(oddRoles[0], authpb.Permission_READ, large, nil))(c.t)
	var txn pb.TxnRequest
	for i := range 128 {
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte{'t', byte(-i)}}}})
	}
	must(c.Txn(c.ctx, &txn))(c.t)
}

// finish compacts at a revision, enables authentication and ends with a put, as an import from etcd
// 3.4 needs.
func (c *oddClient) finish(endpoint string, compact int64) {
	must(c.Compact(c.ctx, &pb.CompactionRequest{Revision: compact, Physical: true}))(c.t)
	must(c.UserAdd(c.ctx, &pb.AuthUserAddRequest{Name: "certificate", Options: &authpb.UserAddOptions{NoPassword: true}}))(c.t)
	must(c.UserAdd(c.ctx, &pb.AuthUserAddRequest{Name: "root", Password: "password"}))(c.t)
	must(c.UserGrantRole(c.ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))(c.t)
	must(c.AuthEnable(c.ctx, &pb.AuthEnableRequest{}))(c.t)
	must(must(login(c.t, endpoint, "root"))(c.t).Put(c.ctx, "last", ""))(c.t)
}

// brief stands for a text of any length in a fact.
func brief[T string | []byte](text T) string {
	if len(text) <= 16 {
		return fmt.Sprintf("%q", text)
	}
	return fmt.Sprintf("%q...%.8x", text[:4], sha256.Sum256([]byte(text)))
}

func briefKV(kv *mvccpb.KeyValue) string {
	return fmt.Sprint(brief(kv.Key), "=", brief(kv.Value), []int64{kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease})
}

// answers is what a server tells its users, one fact per line.
type answers struct{ state, history []string }

// ask reads the history after a revision, unless that is negative.
func ask(t *testing.T, endpoint string, after int64) (a answers) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	root := must(login(t, endpoint, "root"))(t)
	say := func(facts ...any) { a.state = append(a.state, fmt.Sprintln(facts...)) }
	all := must(root.Get(ctx, "", clientv3.WithFromKey()))(t)
	for _, kv := range all.Kvs {
		say(briefKV(kv))
	}
	for _, id := range oddLeases {
		lease := must(root.TimeToLive(ctx, clientv3.LeaseID(id), clientv3.WithAttachedKeys()))(t)
		slices.SortFunc(lease.Keys, slices.Compare)
		say("lease", id, lease.GrantedTTL, lease.Keys)
	}
	for _, role := range must(root.RoleList(ctx))(t).Roles {
		say("role", brief(role))
		for _, p := range must(root.RoleGet(ctx, role))(t).Perm {
			// Only older versions of etcd store a grant without keys. An import drops it.
			if end := string(p.RangeEnd); len(p.Key) > 0 && (end == "" || end == "\x00" || string(p.Key) < end) {
				say("permission", p.PermType, brief(p.Key), brief(p.RangeEnd))
			}
		}
	}
	for _, user := range must(root.UserList(ctx))(t).Users {
		say("user", brief(user), brief(strings.Join(must(root.UserGet(ctx, user))(t).Roles, ",")))
		c, err := login(t, endpoint, user)
		if say("login", err == nil); err == nil {
			say(brief(user), "may", accessOf(ctx, t, c))
		}
	}
	if after < 0 {
		return a
	}
	_, err := root.Get(ctx, "a", clientv3.WithRev(max(after-1, 1)))
	a.history = append(a.history, fmt.Sprint("revision ", all.Header.Revision, ", an old read: ", err))
	watch := root.Watch(ctx, "", clientv3.WithFromKey(), clientv3.WithRev(after+1))
	for seen := after; seen < all.Header.Revision; {
		response, ok := <-watch
		if !ok || response.Err() != nil {
			t.Fatalf("the watch ended at revision %d: %v", seen, response.Err())
		}
		for _, e := range response.Events {
			seen, a.history = e.Kv.ModRevision, append(a.history, e.Type.String()+briefKV(e.Kv))
		}
	}
	return a
}

func liveKeys(t *testing.T, endpoint, user string) (facts []string) {
	t.Helper()
	for _, kv := range must(must(login(t, endpoint, user))(t).Get(t.Context(), "", clientv3.WithFromKey()))(t).Kvs {
		facts = append(facts, fmt.Sprint(brief(kv.Key), "=", brief(kv.Value), " ", kv.Lease))
	}
	return facts
}

// accessOf lists the reads and writes that a user may make. They are in a branch that does not run.
func accessOf(ctx context.Context, t *testing.T, c *clientv3.Client) (allowed []string) {
	t.Helper()
	for _, span := range [][2]string{{"\x00", ""}, {"a", ""}, {"b", ""}, {"\xff", ""}, {"a", "c"}, {"c", "\x00"}, {"\x00", "\x00"}} {
		for _, op := range []clientv3.Op{clientv3.OpGet(span[0], clientv3.WithRange(span[1])), clientv3.OpDelete(span[0], clientv3.WithRange(span[1]))} {
			if _, err := c.Txn(ctx).Else(op).Commit(); !errors.Is(err, rpctypes.ErrPermissionDenied) {
				check(t, err)
				allowed = append(allowed, fmt.Sprintf("%q write=%t", span, op.IsDelete()))
			}
		}
	}
	return allowed
}

// comparison compares servers with the one that their data came from.
type comparison struct {
	t         *testing.T
	compacted int64
	want      answers
}

func (c *comparison) etcd(route string, etcd *etcdtools.Running) {
	c.t.Helper()
	defer etcd.Stop()
	c.endpoint(route, etcd.Endpoint)
}

// hawser starts h, and returns a snapshot of it.
func (c *comparison) hawser(route string, h *hawser) (snapshot string) {
	c.t.Helper()
	n := h.start().Nodes[0]
	defer n.Close()
	c.endpoint(route, address(n))
	return save(c.t, must(login(c.t, address(n), "root"))(c.t))
}

func (c *comparison) endpoint(route, endpoint string) {
	c.t.Helper()
	got := ask(c.t, endpoint, c.compacted)
	wantSame(c.t, route, got.state, c.want.state)
	wantSame(c.t, route, got.history, c.want.history)
}

// snapshot takes a file to Hawser directly and through etcdutl, and returns a snapshot of Hawser.
func (c *comparison) snapshot(path string) string {
	c.t.Helper()
	h := newHawser(c.t, 1, 0)
	run(c.t, etcdtools.Etcdutl.Path(c.t), "snapshot", "restore", path, "--data-dir", h.Nodes[0].Dir())
	c.hawser("etcdutl and an import", h)
	h = newHawser(c.t, 1, 0)
	h.restore(path, 0)
	return c.hawser("snapshot restore", h)
}

// restoreWith starts the etcd binary from a snapshot, with the restore tool of its own version.
func restoreWith(t *testing.T, binary, path string) *etcdtools.Running {
	t.Helper()
	if binary == etcdtools.Server.Path(t) {
		return restoreEtcd(t, path)
	}
	tool, dir := filepath.Join(filepath.Dir(binary), "etcdutl"), filepath.Join(testcluster.Dir(t), "etcd")
	if _, err := os.Stat(tool); err != nil {
		tool = filepath.Join(filepath.Dir(binary), "etcdctl") // etcd 3.4
	}
	run(t, tool, "snapshot", "restore", path, "--data-dir", dir)
	return startEtcd(t, binary, dir)
}

// eachSeed runs one seed that sends the largest requests, and more with $HAWSER_FULL_SIZE.
func eachSeed(t *testing.T, test func(t *testing.T, seed uint64)) {
	seeds := uint64(1)
	if os.Getenv("HAWSER_FULL_SIZE") != "" {
		seeds = 8
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { test(t, seed) })
	}
}

// sendAll calls between after half of the requests, and returns the compacted revision.
func sendAll(t *testing.T, endpoint string, seed uint64, between func()) (compacted int64) {
	c := newOddClient(t, endpoint, seed)
	c.sendRandom()
	if seed%4 != 3 { // A compaction at 0 is valid too.
		compacted = must(c.Put(c.ctx, &pb.PutRequest{Key: []byte("last")}))(t).Header.Revision
	}
	between()
	c.sendRandom()
	if seed == 0 {
		c.sendLargest()
	}
	c.finish(endpoint, compacted)
	return compacted
}

func TestWhatEtcdAcceptsSurvivesEveryRoute(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	eachSeed(t, func(t *testing.T, seed uint64) {
		for _, binary := range etcdBinaries(t) {
			t.Log(binary)
			inPlace := newHawser(t, 1, 0)
			etcd := startEtcd(t, binary, inPlace.Nodes[0].Dir())
			c := comparison{t: t, compacted: sendAll(t, etcd.Endpoint, seed, func() {})}
			path := save(t, must(login(t, etcd.Endpoint, "root"))(t))
			etcd.Stop()
			// etcd is asked last, because 3.4 does not record the questions as applied.
			n := inPlace.start().Nodes[0]
			c.want = ask(t, address(n), c.compacted)
			n.Close()
			putEtcdFilesBack(t, n.Dir())
			c.etcd("etcd against its import", startEtcd(t, binary, n.Dir()))
			c.etcd("back to etcd", restoreWith(t, binary, c.snapshot(path)))
		}
	})
}

func TestWhatHawserAcceptsSurvivesEveryRoute(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	eachSeed(t, func(t *testing.T, seed uint64) {
		n, full, increments := newHawser(t, 1, 0).start().Nodes[0], t.TempDir(), t.TempDir()
		backUp := func(dir, user string) {
			cluster := online.Cluster{Conn: must(login(t, address(n), user))(t).ActiveConnection(), Timeout: hangLimit}
			check(t, online.Create(t.Context(), dir, online.Options{Open: archive.OpenDirectory, Dial: inTurn(cluster), Interval: hangLimit, Observer: &recorder{}}))
		}
		c := comparison{t: t, compacted: sendAll(t, address(n), seed, func() { backUp(increments, "") })}
		backUp(increments, "root")
		backUp(full, "root")
		path := save(t, must(login(t, address(n), "root"))(t))
		c.want = ask(t, address(n), c.compacted)

		// A restore of a prefix keeps only keys, values and leases.
		other := testcluster.Start(t, testcluster.Options{})
		opts := online.PrefixOptions{Existing: online.Fail, Space: scratch.Space{Dir: t.TempDir()}}
		must(testcluster.RestorePrefix(t.Context(), connect(t, other), find(t, increments, archive.Selector{}), opts))(t)
		wantSame(t, "a prefix", liveKeys(t, address(other), ""), liveKeys(t, address(n), "root"))
		other.Close()
		n.Close()

		c.snapshot(path)
		for _, binary := range etcdBinaries(t) {
			c.etcd(binary, restoreWith(t, binary, path))
		}
		for route, dir := range map[string]string{"a full backup": full, "an increment": increments} {
			h := newHawser(t, 1, 0)
			h.restorePoint(find(t, dir, archive.Selector{}))
			c.hawser(route, h)
		}

		// A recovery keeps no history.
		h, plan := newHawser(t, 1, 0), must(datadir.PlanRecovery(t.Context(), datadir.Local(n.Dir()), recovery.Options{}))(t)
		defer plan.Close()
		must(plan.Apply(t.Context(), must(h.restoreConfig(0).Target())(t)))(t)
		c.compacted, c.want.history = -1, nil
		c.hawser("a recovery", h)
	})
}

// Only Hawser accepts such names. etcd must still start on the snapshot.
func TestNamesTooLongForEtcdSurviveASnapshot(t *testing.T) {
	t.Parallel()
	n := newHawser(t, 1, 0).start().Nodes[0]
	client := newOddClient(t, address(n), 0)
	for _, last := range []string{"a", "b"} {
		name := strings.Repeat("n", longestEtcdName) + last
		must(client.UserAdd(client.ctx, &pb.AuthUserAddRequest{Name: name, Password: "password"}))(t)
		must(client.RoleAdd(client.ctx, &pb.AuthRoleAddRequest{Name: name}))(t)
		must(client.UserGrantRole(client.ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))(t)
		must(client.grant(name, authpb.Permission_READ, []byte(last), nil))(t)
	}
	client.finish(address(n), 1)
	c := comparison{t: t, compacted: 1, want: ask(t, address(n), 1)}
	etcd := restoreEtcd(t, c.snapshot(save(t, must(login(t, address(n), "root"))(t))))
	must(must(login(t, etcd.Endpoint, "root"))(t).Get(t.Context(), "last"))(t)
}

func TestEtcdutlBumpsASnapshotTakenRightAfterABump(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{}).Client()
	written := must(c.Put(t.Context(), "k", "v"))(t).Header.Revision
	h := newHawser(t, 1, 0)
	h.restore(save(t, c), 1000)
	bumped := address(h.start().Nodes[0])
	path := save(t, dial(t, bumped, ""))
	wantEtcdutlStatus(t, path)

	again := newHawser(t, 1, 0)
	flags := []string{"--bump-revision", "500", "--mark-compacted"}
	run(t, etcdtools.Etcdutl.Path(t), append([]string{"snapshot", "restore", path, "--data-dir", again.Nodes[0].Dir()}, flags...)...)
	for _, endpoint := range []string{restoreEtcd(t, path, flags...).Endpoint, address(again.start().Nodes[0])} {
		if got := must(dial(t, endpoint, "").Get(t.Context(), "", clientv3.WithFromKey()))(t); got.Header.Revision != written+1500 || got.Count != 1 {
			t.Errorf("revision %d with %d keys, want %d with 1", got.Header.Revision, got.Count, written+1500)
		}
	}
}

func TestDataWithEtcdsCorruptAlarmNeedsConsent(t *testing.T) {
	t.Parallel()
	etcd := startEtcd(t, etcdtools.Server.Path(t), testcluster.Dir(t))
	c := dial(t, etcd.Endpoint, "")
	raise := func(alarm pb.AlarmType) (snapshot string) {
		must(pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 0xabc, Alarm: alarm}))(t)
		return save(t, c)
	}
	newHawser(t, 1, 0).restore(raise(pb.AlarmType_NOSPACE), 0)
	snapshot := raise(pb.AlarmType_CORRUPT)

	restore := []string{"snapshot", "restore", snapshot, "--data-dir", t.TempDir()}
	refused := exec.CommandContext(t.Context(), compat.HawserBinary(t), restore...)
	if out, _ := refused.CombinedOutput(); refused.ProcessState.ExitCode() != 11 || !strings.Contains(string(out), "abc") {
		t.Errorf("the restore exits with %d: %s", refused.ProcessState.ExitCode(), out)
	}
	run(t, compat.HawserBinary(t), append(restore, "--allow-corrupt-data")...)

	n := newHawser(t, 1, 0).Nodes[0]
	run(t, etcdtools.Etcdutl.Path(t), "snapshot", "restore", snapshot, "--data-dir", n.Dir())
	wantRefusal(t, n, "abc", "--allow-corrupt-data")
	n.Reconfigure(func(c *config.Config) { c.AllowCorruptData = true })
	n.Restart()
}
