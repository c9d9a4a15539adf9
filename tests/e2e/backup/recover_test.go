package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// disaster is a cluster of processes with a small cache, and the directory of their data.
type disaster struct {
	*processes.Cluster
	t   *testing.T
	dir string
}

const (
	smallCacheBytes = 2 << 20
	bulkKeys        = 48
)

func startDisaster(t *testing.T, members int, flags ...string) *disaster {
	d := &disaster{t: t, dir: testcluster.Dir(t)}
	d.Cluster = processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: d.dir, Members: members, Flags: append(flags,
		"--heartbeat-interval", "30", "--election-timeout", "300", "--bcrypt-cost", "4",
		"--engine-cache-bytes", fmt.Sprint(smallCacheBytes), "--engine-memtable-bytes", fmt.Sprint(smallCacheBytes/2))})
	d.admin("cluster", "set", "planner=off")
	d.admin("range", "split", "b", "c")
	c := d.Client(t, d.Members[0])
	must(clientv3.RetryLeaseClient(c).LeaseGrant(t.Context(), leaseGrant(usedLease)))(t)
	put := func(key, value string, opts ...clientv3.OpOption) {
		var err error
		testcluster.Wait(t, func() string { return fmt.Sprint("a put: ", err) }, func() bool {
			_, err = c.Put(t.Context(), key, value, opts...)
			return err == nil
		})
	}
	for i := range bulkKeys { // Three times the cache, and incompressible.
		value := make([]byte, 3*smallCacheBytes/bulkKeys)
		_, _ = rand.Read(value)
		put(fmt.Sprint("c/bulk/", i), string(value))
	}
	put("c/leased", "", clientv3.WithLease(usedLease))
	return d
}

func (d *disaster) admin(args ...string) string {
	return run(d.t, compat.HawserBinary(d.t), append(args, "--endpoints", d.Members[0].Client, "--command-timeout", "1m")...)
}

func (d *disaster) dataDir(m *processes.Member) string { return filepath.Join(d.dir, m.Name) }

// transfer moves money between two ranges through m until stop is called. advance waits for more
// transfers, and stop returns the amount that was acknowledged last.
func (d *disaster) transfer(m *processes.Member) (advance func(), stop func() int64) {
	ctx, cancel := context.WithCancel(d.t.Context())
	c, done := d.Client(d.t, m), make(chan struct{})
	var acknowledged, count atomic.Int64
	go func() {
		defer close(done)
		for amount := int64(1); ctx.Err() == nil; amount++ {
			if _, err := c.Txn(ctx).Then(clientv3.OpPut("a/account", fmt.Sprint(-amount)), clientv3.OpPut("b/account", fmt.Sprint(amount))).Commit(); err == nil {
				acknowledged.Store(amount)
				count.Add(1)
			}
		}
	}()
	return func() {
			want := count.Load() + 20
			testcluster.Wait(d.t, func() string { return "more transfers" }, func() bool { return count.Load() >= want })
		}, func() int64 {
			cancel()
			<-done
			return acknowledged.Load()
		}
}

func (d *disaster) restart(members ...*processes.Member) {
	d.t.Helper()
	for _, m := range members {
		m.Kill()
		check(d.t, m.Start())
	}
	ctx, cancel := context.WithTimeout(d.t.Context(), hangLimit)
	defer cancel()
	check(d.t, d.Await(ctx, members...))
}

// wantRecovered checks the data and the members, and returns the cluster ID.
func (d *disaster) wantRecovered(m *processes.Member, acknowledged int64, members int) uint64 {
	t, c := d.t, d.Client(d.t, m)
	t.Helper()
	all := must(c.Get(t.Context(), "a", clientv3.WithFromKey()))(t)
	amount, _ := strconv.ParseInt(string(all.Kvs[1].Value), 10, 64)
	if all.Count != bulkKeys+3 || totalOf(all.Kvs) != 0 || amount < acknowledged || all.Header.Revision < 1_000_000_000 {
		t.Fatalf("%d keys at revision %d, total %d, amount %d after %d was acknowledged", all.Count, all.Header.Revision, totalOf(all.Kvs), amount, acknowledged)
	}
	if _, err := c.Get(t.Context(), "a", clientv3.WithRev(all.Kvs[1].ModRevision)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a read of the old history: %v", err)
	}
	if lease := must(c.TimeToLive(t.Context(), usedLease, clientv3.WithAttachedKeys()))(t); lease.GrantedTTL != leaseTTL || len(lease.Keys) != 1 {
		t.Errorf("lease %v", lease)
	}
	if list := must(c.MemberList(t.Context()))(t); len(list.Members) != members {
		t.Fatalf("members %v, want %d", list.Members, members)
	}
	return all.Header.ClusterId
}

func TestForceNewCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	d := startDisaster(t, 3)
	last := d.Members[2]
	advance, stop := d.transfer(last)
	advance()
	// From here on, every acknowledged write is on the last member.
	d.Members[0].Kill()
	advance()
	d.Members[1].Kill()
	last.Kill()
	acknowledged := stop()

	last.Flags = []string{"--force-new-cluster", "--initial-cluster", last.Name + "=" + last.PeerURL()}
	d.restart(last)
	id := d.wantRecovered(last, acknowledged, 1)
	kept := filepath.Join(d.dataDir(last), "before-recovery-1")
	if plan := recoverJSON(t, 0, "plan", kept); plan.Keys != bulkKeys+3 || plan.ClusterID == id || len(plan.AbsentMembers) != 2 {
		t.Errorf("the old data: %+v", plan)
	}

	joiner := must(d.NewMember())(t)
	check(t, joiner.Join(must(d.Client(t, last).MemberAdd(t.Context(), []string{joiner.PeerURL()}))(t).Members))
	check(t, d.Await(t.Context(), joiner))
	d.wantRecovered(joiner, acknowledged, 2)

	// The flag is still there when all members restart, and the other one is slow.
	joiner.Kill()
	last.Kill()
	check(t, last.Start())
	testcluster.Wait(t, func() string { return "the flag to be ignored" }, func() bool {
		return strings.Contains(last.Log(1<<16), "has been used on this data directory")
	})
	d.restart(joiner)
	if got := d.wantRecovered(last, acknowledged, 2); got != id {
		t.Errorf("the cluster ID changed from %x to %x", id, got)
	}
}

type recoverOutput struct {
	ClusterID     uint64 `json:"cluster_id"`
	Ready         bool
	Keys          int64
	AbsentMembers []struct{ Name string } `json:"absent_members"`
	Spans         []struct{ Lost bool }
	Risks         []struct{ Flag string }
	Warnings      []string
	Created       *struct{ Revision int64 }
}

func recoverText(t *testing.T, wantCode int, args ...string) (stdout, stderr string) {
	t.Helper()
	var errs strings.Builder
	cmd := exec.CommandContext(t.Context(), compat.HawserBinary(t), append([]string{"recover"}, args...)...)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != wantCode {
		t.Fatalf("recover %q: %v, want exit code %d\n%s%s", args, err, wantCode, out, &errs)
	}
	return string(out), errs.String()
}

func recoverJSON(t *testing.T, wantCode int, args ...string) (out recoverOutput) {
	t.Helper()
	text, _ := recoverText(t, wantCode, append(args, "-o", "json")...)
	check(t, json.Unmarshal([]byte(text), &out))
	return out
}

func TestRecoverCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	d := startDisaster(t, 4, "--replicas", "3")
	// The three members with the lowest IDs have all ranges, until the first gives one to the fourth.
	listed := must(d.Client(t, d.Members[0]).MemberList(t.Context()))(t).Members
	slices.SortFunc(listed, func(a, b *pb.Member) int { return cmp.Compare(a.ID, b.ID) })
	d.admin("range", "move", "1", listed[0].Name, listed[3].Name)
	dirOf := func(i int) string { return filepath.Join(d.dir, listed[i].Name) }
	full, partial := []string{dirOf(1), dirOf(2)}, []string{dirOf(3), dirOf(0)}
	advance, stop := d.transfer(d.Members[0])
	advance()
	if _, stderr := recoverText(t, 1, "plan", d.dataDir(d.Members[0])); !strings.Contains(stderr, "in use") {
		t.Errorf("a running member: %s", stderr)
	}
	for _, m := range d.Members {
		m.Kill()
	}
	acknowledged := stop()
	before, target := files(t, d.dir), filepath.Join(testcluster.Dir(t), "new")

	recoverText(t, 1, "plan", t.TempDir())
	recoverText(t, 1, "apply", full[0], "--data-dir", full[1])
	recoverText(t, 2, "apply", full[0], "--bump-revision", "0")
	if stdout, stderr := recoverText(t, 11, "apply", partial[0], "--data-dir", target); !strings.Contains(stdout, "LOST") || !strings.Contains(stderr, "--allow-empty-spans") {
		t.Errorf("lost spans without consent:\n%s%s", stdout, stderr)
	}
	if plan := recoverJSON(t, 0, "plan", partial[0], "--allow-empty-spans"); !plan.Ready || plan.Keys != 1 || len(plan.Spans) != 2 || !plan.Spans[1].Lost {
		t.Errorf("lost spans with consent: %+v", plan)
	}
	r := must(datadir.PlanRecovery(t.Context(), datadir.Local(full[:1]...), recovery.Options{Consent: risk.Consent{AllowLostWrites: true}}))(t)
	var cfg node.RestoreConfig
	var checks atomic.Int64
	cfg.DataDir, cfg.BumpRevision = target, 1
	filling := must(cfg.Target())(t)
	filling.FreeBytes = func() (uint64, error) { return 1 << 40 >> (40 * min(checks.Add(1)/3, 1)), nil }
	if _, err := r.Apply(t.Context(), filling); !errors.Is(err, scratch.ErrNoSpace) {
		t.Errorf("a disk that fills up: %v", err)
	}
	check(t, r.Close())
	if _, err := os.Stat(target); err == nil || !maps.Equal(files(t, d.dir), before) {
		t.Fatal("a plan or a failed recovery changed files")
	}

	// The members died one after the other, so a minority may have only a part of the last transfer.
	if plan := recoverJSON(t, 0, "plan", partial[0], partial[1], "--allow-lost-writes"); plan.Keys != bulkKeys+3 {
		t.Errorf("survivors with different ranges: %+v", plan)
	}

	// Two new members are built from the same survivors, in any order.
	first, second := d.Members[0], d.Members[1]
	initial := fmt.Sprintf("%s=%s,%s=%s", first.Name, first.PeerURL(), second.Name, second.PeerURL())
	for i, m := range []*processes.Member{first, second} {
		dir := fmt.Sprint(target, i)
		recoverJSON(t, 0, "apply", partial[i], full[0], partial[1-i], "--data-dir", dir,
			"--name", m.Name, "--initial-cluster", initial, "--initial-advertise-peer-urls", m.PeerURL())
		m.Flags = []string{"--data-dir", dir, "--initial-cluster", initial}
	}
	d.restart(first, second)
	d.wantRecovered(second, acknowledged, 2)

	// Another survivor stands in for damaged tables and blob files.
	engineFiles := func(pattern string) []string {
		return must(filepath.Glob(filepath.Join(full[0], "engine", pattern)))(t)
	}
	for _, table := range append(engineFiles("*.sst"), engineFiles("*.blob")...) {
		data := must(os.ReadFile(table))(t)
		for i := 0; i < len(data)-64<<10; i += 8 << 10 { // The index at the end stays whole.
			data[i] ^= 0xff
		}
		check(t, os.WriteFile(table, data, 0o600))
	}
	if plan := recoverJSON(t, 11, "plan", full[0], partial[0]); len(plan.Warnings) == 0 {
		t.Errorf("damage: %+v", plan)
	}
	if plan := recoverJSON(t, 0, "plan", full[0], full[1], "--allow-lost-writes"); plan.Keys != bulkKeys+3 {
		t.Errorf("damage and a whole copy: %+v", plan)
	}
}
