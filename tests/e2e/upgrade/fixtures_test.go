package upgrade

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// fixture is a cluster's data directories as a release left them, in testdata/NAME.zip, and
// what that release answered about the data, in testdata/NAME.txt.
type fixture struct {
	commit string
	nodes  int
	// leasesAndAuth: the release had them.
	leasesAndAuth bool
	// version is the cluster version. From 2 on, the data has head rows, a blob file and a merged
	// range, and the archive also has a backup of it. From 3 on, the large value is compressed, there
	// are a quota and a user limit, and the backup is encrypted. From 4 on, there is a tenant with keys.
	version placementpb.Version
	// upgradedFrom, unless empty, is the release that wrote the first half. The upgrade is unfinished.
	upgradedFrom string
}

var fixtures = []fixture{
	{"904331f", 1, false, 1, ""}, {"23f513a", 1, true, 1, ""}, {"23f513a", 3, true, 1, ""},
	{"740263f", 1, true, 2, ""}, {"740263f", 3, true, 2, ""}, {"483ed28", 1, true, 3, ""}, {"483ed28", 3, true, 3, ""},
	{"e0529a7", 1, true, 4, ""}, {"e0529a7", 3, true, 4, ""}, {"05564a2", 1, true, 5, ""}, {"05564a2", 3, true, 5, ""},
	{"2975f40", 1, true, 6, ""}, {"2975f40", 3, true, 6, ""},
	{"0397d25", 1, true, 7, ""}, {"0397d25", 3, true, 7, ""}, {"0397d25", 3, true, 6, "2975f40"},
	{"5904cc6", 1, true, 7, ""}, {"5904cc6", 3, true, 7, ""},
	// From version 4 on, two of seven members have no meta replica.
	{"483ed28", 7, true, 3, ""}, {"2975f40", 7, true, 6, ""},
}

// unpack returns a directory with the contents of an archive.
func unpack(t *testing.T, path string) string {
	archive, err := zip.OpenReader(path)
	check(t, err)
	defer archive.Close()
	dir := testcluster.Dir(t)
	check(t, os.CopyFS(dir, archive))
	return dir
}

// pack archives the directory of stopped servers, without their sockets.
func pack(t *testing.T, dir, path string) {
	sockets, err := filepath.Glob(filepath.Join(dir, "peer*"))
	check(t, err)
	for _, socket := range sockets {
		check(t, os.Remove(socket))
	}
	file, err := os.Create(path)
	check(t, err)
	archive := zip.NewWriter(file)
	check(t, errors.Join(archive.AddFS(os.DirFS(dir)), archive.Close(), file.Close()))
}

func (f fixture) name() string {
	if f.upgradedFrom != "" {
		return fmt.Sprintf("%s-%d-unfinished", f.commit, f.nodes)
	}
	return fmt.Sprintf("%s-%d", f.commit, f.nodes)
}

func (f fixture) file(ext string) string { return filepath.Join("testdata", f.name()+ext) }

const (
	fixtureLease = clientv3.LeaseID(0x1001)
	// compactedAt is within the first writes.
	compactedAt = 10
	// lastKey is written last.
	lastKey = "/zz"
)

func TestDataOfEarlierReleasesOpens(t *testing.T) {
	for _, f := range fixtures {
		t.Run(f.name(), func(t *testing.T) {
			dir := unpack(t, f.file(".zip"))
			s := f.start(t, compat.HawserBinary(t), dir)
			f.verify(t, s)
			awaitMigrated(t, s.endpoints[0])
			succeed(t, s.endpoints[0], "upgrade", "finish")
			s.stop(syscall.SIGTERM)
			s = f.start(t, compat.HawserBinary(t), dir)
			f.verify(t, s)
			f.verifyVersion3(t, s.endpoints[0])

			c := f.root(t, s.endpoints[0])
			for _, key := range []string{"/a", "/app/k00", "/m", "/z"} { // one in each range
				must(t)(c.Put(t.Context(), key, "after the upgrade"))
			}
			if f.leasesAndAuth {
				must(t)(c.Revoke(t.Context(), fixtureLease))
				left, err := c.Get(t.Context(), "/", clientv3.WithPrefix())
				check(t, err)
				for _, kv := range left.Kvs {
					if kv.Lease != 0 {
						t.Errorf("%s outlives its lease", kv.Key)
					}
				}
			}
		})
	}
}

// verify checks that each server gives the release's answers.
func (f fixture) verify(t *testing.T, s *servers) {
	t.Helper()
	want, err := os.ReadFile(f.file(".txt"))
	check(t, err)
	for _, endpoint := range s.endpoints {
		if got := f.describe(t, endpoint); got != string(want) {
			t.Fatalf("%s answers\n%s\nthe release answered\n%s", endpoint, got, want)
		}
	}
}

// TestWriteFixtures writes the fixtures that are missing. Existing ones are never rewritten.
func TestWriteFixtures(t *testing.T) {
	for _, f := range fixtures {
		if _, err := os.Stat(f.file(".zip")); err == nil {
			continue
		}
		binary, dir := releasedBinary(t, cmp.Or(f.upgradedFrom, f.commit)), testcluster.Dir(t)
		s := f.start(t, binary, dir)
		f.writeVersion2(t, connect(t, "", "", s.endpoints[0]))
		f.writeFirstHalf(t, connect(t, "", "", s.endpoints[0]))
		f.backUp(t, binary, dir, s.endpoints[0])
		s.stop(syscall.SIGTERM)
		// The restart moves the first half into tables, and the kill leaves the second in logs.
		binary = releasedBinary(t, f.commit)
		s = f.start(t, binary, dir)
		f.writeSecondHalf(t, connect(t, "", "", s.endpoints[0]))
		f.writeVersion3(t, binary, s.endpoints[0])
		f.writeVersion4(t, binary, s.endpoints[0])
		answers := f.describe(t, s.endpoints[0])
		f.backUp(t, binary, dir, s.endpoints[0])
		s.stop(syscall.SIGKILL)
		pack(t, dir, f.file(".zip"))
		check(t, os.WriteFile(f.file(".txt"), []byte(answers), 0o644))
	}
}

// writeVersion2 writes what needs cluster version 2.
func (f fixture) writeVersion2(t *testing.T, c *clientv3.Client) {
	if f.version < 2 {
		return
	}
	ctx, admin := t.Context(), adminpb.NewAdminClient(c.ActiveConnection())
	testcluster.Wait(t, func() string { return "the cluster version" }, func() bool {
		st, _ := admin.UpgradeStatus(ctx, &adminpb.UpgradeStatusRequest{}) // fails while the version is unknown
		return placementpb.Version(st.GetClusterVersion()) == f.version
	})
	split, err := admin.SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte("/q")}})
	check(t, err)
	must(t)(c.Put(ctx, "/q/large", strings.Repeat("large ", 200)))
	merge := &adminpb.MergeRangeRequest{RangeId: split.Left.RangeId, RightRangeId: split.Right.RangeId}
	testcluster.Wait(t, func() string { return "the merge" }, func() bool {
		progress, _ := admin.MergeRange(ctx, merge) // fails while a range is busy
		return progress.GetState() == adminpb.JobProgress_STATE_DONE
	})
}

// writeVersion3 writes what needs cluster version 3.
func (f fixture) writeVersion3(t *testing.T, binary, endpoint string) {
	if f.version < 3 {
		return
	}
	for _, args := range [][]string{{"quota", "set", "/app/", "--keys", "4321"}, {"limit", "set", "app", "--watchers", "765"}} {
		if out, code := command(t, binary, append(args, asRoot(endpoint)...)...); code != 0 {
			t.Fatalf("%s: exit code %d: %s", args[:2], code, out)
		}
	}
}

const tenantUser, tenantPassword = "team", "of the team"

// writeVersion4 creates a tenant with a key.
func (f fixture) writeVersion4(t *testing.T, binary, endpoint string) {
	if f.version < 4 {
		return
	}
	must(t)(f.root(t, endpoint).UserAdd(t.Context(), tenantUser, tenantPassword))
	if out, code := command(t, binary, append([]string{"tenant", "create", "team", "--prefix", "team/", "--users", tenantUser}, asRoot(endpoint)...)...); code != 0 {
		t.Fatalf("tenant create: exit code %d: %s", code, out)
	}
	must(t)(connect(t, tenantUser, tenantPassword, endpoint).Put(t.Context(), "own", "value"))
}

// verifyVersion3 checks what writeVersion3 wrote.
func (f fixture) verifyVersion3(t *testing.T, endpoint string) {
	t.Helper()
	if f.version < 3 {
		return
	}
	for kind, want := range map[string]string{"quota": "4321", "limit": "765"} {
		if out, _ := hawser(t, endpoint, kind, "list", "-o", "json"); !strings.Contains(out, want) {
			t.Errorf("%s list lacks %s:\n%s", kind, want, out)
		}
	}
}

func (f fixture) writeFirstHalf(t *testing.T, c *clientv3.Client) {
	ctx, must := t.Context(), must(t)
	for i := range 24 {
		must(c.Put(ctx, fmt.Sprintf("%s/k%02d", []string{"/a", "/app", "/m"}[i%3], i%12), fmt.Sprint("value ", i)))
	}
	for _, key := range []string{"/app/", "/m"} {
		must(adminpb.NewAdminClient(c.ActiveConnection()).SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}}))
	}
	must(c.Put(ctx, "/m/\x00\xff", "\x00binary\xff"))
	must(c.Delete(ctx, "/a/k03"))
	must(c.Compact(ctx, compactedAt, clientv3.WithCompactPhysical()))
	if f.leasesAndAuth {
		must(clientv3.RetryLeaseClient(c).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(fixtureLease), TTL: 1_000_000}))
		must(c.Put(ctx, "/a/leased", "1", clientv3.WithLease(fixtureLease)))
	}
}

func (f fixture) writeSecondHalf(t *testing.T, c *clientv3.Client) {
	ctx, must := t.Context(), must(t)
	must(c.Txn(ctx).Then(clientv3.OpPut("/a/txn", "1"), clientv3.OpPut("/z/txn", ""), clientv3.OpDelete("/app/k01")).Commit())
	must(adminpb.NewAdminClient(c.ActiveConnection()).SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte("/z")}}))
	must(c.Delete(ctx, "/app/k07", clientv3.WithRange("/m/k05")))
	must(c.Put(ctx, "/a/k03", "created again"))
	if f.leasesAndAuth {
		must(c.Put(ctx, "/z/leased", "2", clientv3.WithLease(fixtureLease)))
		revoked, err := c.Grant(ctx, 1000)
		check(t, err)
		must(c.Put(ctx, "/m/revoked", "3", clientv3.WithLease(revoked.ID)))
		must(c.Revoke(ctx, revoked.ID))
	}
	must(c.Put(ctx, lastKey, "last"))
	if f.leasesAndAuth {
		enableAuth(t, c)
	}
}

func (f fixture) root(t *testing.T, endpoint string) *clientv3.Client {
	if f.leasesAndAuth {
		return connect(t, "root", rootPassword, endpoint)
	}
	return connect(t, "", "", endpoint)
}

func kvText(kv *mvccpb.KeyValue) string {
	return fmt.Sprintf("%q=%q create=%d mod=%d version=%d lease=%x", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
}

// describe returns all that clients can learn of the data, as text.
func (f fixture) describe(t *testing.T, endpoint string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c := f.root(t, endpoint)
	var b strings.Builder
	var last int64
	for _, revision := range []int64{compactedAt, 2 * compactedAt, 0} {
		resp, err := c.Get(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(revision))
		check(t, err)
		fmt.Fprintf(&b, "get at %d: %d keys in cluster %x\n", revision, resp.Count, resp.Header.ClusterId)
		for _, kv := range resp.Kvs {
			fmt.Fprintln(&b, " ", kvText(kv))
			last = max(last, kv.ModRevision)
		}
	}
	_, err := c.Get(ctx, "/", clientv3.WithRev(compactedAt-1))
	fmt.Fprintln(&b, "compacted:", errors.Is(err, rpctypes.ErrCompacted))

	watch := c.Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(compactedAt+1))
	for seen := int64(0); seen < last; {
		resp, ok := deadline.ReceiveOK(t, watch)
		if !ok || resp.Err() != nil {
			t.Fatalf("the history ends at %d of %d: %v", seen, last, resp.Err())
		}
		for _, e := range resp.Events {
			fmt.Fprintln(&b, "event", e.Type, kvText(e.Kv))
			seen = e.Kv.ModRevision
		}
	}

	ranges, err := adminpb.NewAdminClient(c.ActiveConnection()).ListRanges(ctx, &adminpb.ListRangesRequest{})
	check(t, err)
	for _, r := range ranges.Ranges {
		fmt.Fprintf(&b, "range %d [%q, %q) replicas=%d\n", r.Desc.RangeId, r.Desc.Start, r.Desc.End, len(r.Desc.Replicas))
	}
	if !f.leasesAndAuth {
		return b.String()
	}

	leases, err := c.Leases(ctx)
	check(t, err)
	for _, l := range leases.Leases {
		ttl, err := c.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		check(t, err)
		slices.SortFunc(ttl.Keys, bytes.Compare)
		fmt.Fprintf(&b, "lease %x granted=%d alive=%t keys=%q\n", l.ID, ttl.GrantedTTL, ttl.TTL > 0, ttl.Keys)
	}
	status, err := c.AuthStatus(ctx)
	check(t, err)
	users, err := c.UserList(ctx)
	check(t, err)
	fmt.Fprintf(&b, "auth enabled=%t revision=%d users=%q\n", status.Enabled, status.AuthRevision, users.Users)
	app := connect(t, "app", appPassword, endpoint)
	for _, key := range []string{"/app/k04", "/a/k00"} {
		_, err := app.Get(ctx, key)
		fmt.Fprintf(&b, "app reads %s: %v\n", key, err)
	}
	if f.version >= 4 {
		own, err := connect(t, tenantUser, tenantPassword, endpoint).Get(ctx, "", clientv3.WithPrefix())
		check(t, err)
		for _, kv := range own.Kvs {
			fmt.Fprintln(&b, "tenant reads", kvText(kv))
		}
	}
	return b.String()
}

// servers are the processes of a fixture.
type servers struct {
	endpoints []string
	processes []*exec.Cmd
	// log has the output of all.
	log *os.File
}

func newServers(t *testing.T) *servers {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	s := &servers{log: log}
	t.Cleanup(func() {
		s.stop(syscall.SIGKILL)
		_ = log.Close()
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("log of the servers:\n%s", text)
		}
	})
	return s
}

// start starts the nodes in dir and waits until they serve.
func (f fixture) start(t *testing.T, binary, dir string) *servers {
	return f.startAt(t, binary, dir, func() string { return ports.Loopback(t) })
}

// startAt is start with the client addresses that a function returns.
func (f fixture) startAt(t *testing.T, binary, dir string, address func() string) *servers {
	s := newServers(t)
	for n := 1; n <= f.nodes; n++ {
		s.launch(t, binary, dir, f.flags(n), address())
	}
	s.await(t)
	return s
}

// flags returns those of the node with a number from 1. Peer URLs are part of the data, so they name
// sockets relative to the fixture's directory.
func (f fixture) flags(n int) []string {
	name := fmt.Sprint("n", n)
	args := []string{"--data-dir", name}
	if f.leasesAndAuth {
		args = append(args, "--bcrypt-cost", "4")
	}
	if f.nodes == 1 {
		return args
	}
	var members []string
	for i := 1; i <= f.nodes; i++ {
		members = append(members, fmt.Sprintf("n%d=%s", i, peerURL(i)))
	}
	return append(args, "--name", name, "--initial-cluster", strings.Join(members, ","),
		"--listen-peer-urls", peerURL(n), "--initial-advertise-peer-urls", peerURL(n))
}

func peerURL(n int) string { return fmt.Sprintf("unix://peer%d:0", n) }

// launch starts a server in dir.
func (s *servers) launch(t *testing.T, binary, dir string, flags []string, address string) {
	clientURL := "http://" + address
	cmd := exec.Command(binary, append(flags, "--listen-client-urls", clientURL, "--advertise-client-urls", clientURL)...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, []string{}, s.log, s.log
	check(t, child.Start(cmd))
	s.endpoints, s.processes = append(s.endpoints, clientURL), append(s.processes, cmd)
}

// await waits until all serve.
func (s *servers) await(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for _, endpoint := range s.endpoints {
		must(t)(connect(t, "", "", endpoint).AuthStatus(ctx))
	}
}

// awaitLog waits until one has logged a text.
func (s *servers) awaitLog(t *testing.T, text string) {
	t.Helper()
	testcluster.Wait(t, func() string { return "the message " + text }, func() bool {
		log, err := os.ReadFile(s.log.Name())
		return err == nil && strings.Contains(string(log), text)
	})
}

func (s *servers) stop(signal syscall.Signal) {
	for _, cmd := range s.processes {
		_ = cmd.Process.Signal(signal) // it may have ended
	}
	for _, cmd := range s.processes {
		_ = cmd.Wait() // the next start shows whether the data is whole
	}
	s.processes = nil
}
