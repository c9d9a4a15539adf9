package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// followerFixture is a source and a cluster that copies it, both killed while the copy was live. Their
// directories are in testdata/NAME.zip, and what the copy answered is in testdata/NAME.txt.
type followerFixture struct {
	commit string
	// intoTenant means that the copy is a tenant in mid-move. Otherwise it is a standby.
	intoTenant bool
	// renumbers means that the move began at cluster version 5, and so gives the keys new mod revisions.
	renumbers bool
	// source is the source's address. It is fixed, because the copy has stored it.
	source string
}

var followerFixtures = []followerFixture{
	{commit: "0397d25", source: "127.0.8.1:12379"},
	{commit: "0397d25", source: "127.0.8.2:12379", intoTenant: true},
	{commit: "483ed28", source: "127.0.8.3:12379"},
	{commit: "2975f40", source: "127.0.8.4:12379"},
	{commit: "05564a2", source: "127.0.8.5:12379", intoTenant: true, renumbers: true},
	{commit: "5904cc6", source: "127.0.8.7:12379"},
	{commit: "5904cc6", source: "127.0.8.8:12379", intoTenant: true},
}

func (f followerFixture) name() string {
	if f.intoTenant {
		return f.commit + "-move"
	}
	return f.commit + "-standby"
}

func (f followerFixture) file(ext string) string { return filepath.Join("testdata", f.name()+ext) }

func TestFollowersOfEarlierReleasesResume(t *testing.T) {
	for _, f := range followerFixtures {
		t.Run(f.name(), func(t *testing.T) {
			want, err := os.ReadFile(f.file(".txt"))
			check(t, err)
			source, follower := f.start(t, compat.HawserBinary(t), unpack(t, f.file(".zip")))
			c := f.reader(t, follower.endpoints[0])
			if got := describeCopy(t, c); got != string(want) {
				t.Fatalf("the copy answers\n%s\nthe release answered\n%s", got, want)
			}

			writer := connect(t, "root", rootPassword, source.endpoints[0])
			must(t)(writer.Put(t.Context(), "/later", "after the upgrade"))
			atSource := describeCopy(t, writer)
			check(t, writer.Close())
			promote := []string{"follow", "promote"}
			if f.intoTenant {
				promote = []string{"tenant", "promote", tenantUser}
			}
			succeed(t, follower.endpoints[0], promote...)
			source.stop(syscall.SIGKILL)
			got := describeCopy(t, c)
			if f.renumbers {
				mod := regexp.MustCompile(` mod=\d+`)
				got, atSource = mod.ReplaceAllString(got, ""), mod.ReplaceAllString(atSource, "")
			}
			if got != atSource {
				t.Errorf("the promoted copy answers\n%s\nits source answered\n%s", got, atSource)
			}
			must(t)(c.KeepAliveOnce(t.Context(), fixtureLease))
			must(t)(c.Put(t.Context(), "/last", "after the promotion"))
		})
	}
}

// TestWriteFollowerFixtures writes the fixtures that are missing. Existing ones are never rewritten.
func TestWriteFollowerFixtures(t *testing.T) {
	for _, f := range followerFixtures {
		if _, err := os.Stat(f.file(".zip")); err == nil {
			continue
		}
		ctx, binary, dir := t.Context(), releasedBinary(t, f.commit), testcluster.Dir(t)
		source, follower := f.start(t, binary, dir)
		run := func(args ...string) {
			if out, code := command(t, binary, append(args, asRoot(follower.endpoints[0])...)...); code != 0 {
				t.Fatalf("%s: exit code %d: %s", args[:2], code, out)
			}
		}
		enableAuth(t, connect(t, "", "", source.endpoints[0]))
		writer := connect(t, "root", rootPassword, source.endpoints[0])
		must(t)(clientv3.RetryLeaseClient(writer).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(fixtureLease), TTL: 1_000_000}))
		must(t)(writer.Put(ctx, "/leased", "1", clientv3.WithLease(fixtureLease)))
		for i := range 12 {
			must(t)(writer.Put(ctx, fmt.Sprint("/loaded/", i%6), fmt.Sprint("value ", i)))
		}

		follow := []string{"follow", "start"}
		if f.intoTenant {
			enableAuth(t, connect(t, "", "", follower.endpoints[0]))
			must(t)(connect(t, "root", rootPassword, follower.endpoints[0]).UserAdd(ctx, tenantUser, tenantPassword))
			run("tenant", "create", tenantUser, "--prefix", "team/", "--users", tenantUser)
			follow = []string{"tenant", "follow", tenantUser, "--forward"}
		}
		run(append(follow, "--source", f.source, "--source-user", "root:"+rootPassword, "--wait")...)
		must(t)(writer.Txn(ctx).Then(clientv3.OpPut("/streamed", "\x00binary\xff"), clientv3.OpDelete("/loaded/1")).Commit())
		c, answers := f.reader(t, follower.endpoints[0]), describeCopy(t, writer)
		testcluster.Wait(t, func() string { return "the copy" }, func() bool { return describeCopy(t, c) == answers })
		follower.stop(syscall.SIGKILL)
		source.stop(syscall.SIGKILL)
		pack(t, dir, f.file(".zip"))
		check(t, os.WriteFile(f.file(".txt"), []byte(answers), 0o644))
	}
}

// start starts the source and the follower in dir.
func (f followerFixture) start(t *testing.T, binary, dir string) (source, follower *servers) {
	sourceDir, followerDir := filepath.Join(dir, "source"), filepath.Join(dir, "follower")
	check(t, errors.Join(os.MkdirAll(sourceDir, 0o700), os.MkdirAll(followerDir, 0o700)))
	node := fixture{nodes: 1, leasesAndAuth: true}
	return node.startAt(t, binary, sourceDir, func() string { return f.source }), node.start(t, binary, followerDir)
}

// reader returns a client that sees the whole copy.
func (f followerFixture) reader(t *testing.T, endpoint string) *clientv3.Client {
	if f.intoTenant {
		return connect(t, tenantUser, tenantPassword, endpoint)
	}
	return connect(t, "root", rootPassword, endpoint)
}

// describeCopy returns the keys that a client sees, as text.
func describeCopy(t *testing.T, c *clientv3.Client) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	resp, err := c.Get(ctx, "/", clientv3.WithPrefix(), clientv3.WithSerializable())
	check(t, err)
	var b strings.Builder
	for _, kv := range resp.Kvs {
		fmt.Fprintln(&b, kvText(kv))
	}
	return b.String()
}
