package crash

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"filippo.io/age"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// recoveryOutput is the JSON of `range recover`.
type recoveryOutput struct {
	RangeIDs       []uint64 `json:"range_ids"`
	Source         string
	NodeName       string `json:"node_name"`
	Kept           int64  `json:"kept_revision"`
	Last           int64  `json:"last_revision"`
	Risks          []struct{ Flag, Message string }
	NewRangeID     uint64 `json:"new_range_id"`
	FirstRevision  int64  `json:"first_revision"`
	EndedLeaseKeys int    `json:"ended_lease_keys"`
}

func (c commandLine) recoverRange(args string) (r recoveryOutput) {
	c.t.Helper()
	check(c.t, json.Unmarshal([]byte(c.expect(0, "", "range recover -o json "+args)), &r))
	return r
}

// rangeAt returns the range that has a key.
func (c commandLine) rangeAt(key string) rangeOutput {
	c.t.Helper()
	var described struct{ Range rangeOutput }
	check(c.t, json.Unmarshal([]byte(c.expect(0, "", "range describe -o json --key "+key)), &described))
	return described.Range
}

// place moves the replicas of a key's range to some nodes.
func (c commandLine) place(key string, names ...string) {
	c.t.Helper()
	x, wanted := c.rangeAt(key), map[uint64]string{}
	status := c.status()
	for _, name := range names {
		wanted[status.node(name).ID] = name
	}
	var leaving []uint64
	for _, r := range x.Replicas {
		if wanted[r.NodeID] == "" {
			leaving = append(leaving, r.NodeID)
		}
		delete(wanted, r.NodeID)
	}
	for i, to := range slices.Sorted(maps.Values(wanted)) {
		c.expect(0, "Moved", fmt.Sprintf("range move %d %x %s", x.ID, leaving[i], to))
	}
}

// awaitLostRange waits until the sequencer counts the holders of a key as down, and returns the status's advice.
func (c commandLine) awaitLostRange(key string) string {
	c.t.Helper()
	c.until("a range without a quorum", func() bool { return c.status().Unavailable > 0 })
	c.until("a plan for "+key, func() bool { return c.command("range recover --dry-run --from empty --key "+key).Run() == nil })
	return c.expect(0, "", "cluster status")
}

func valuesUnder(t *testing.T, client *clientv3.Client, prefix string) map[string]string {
	t.Helper()
	found, err := client.Get(within(t), prefix, clientv3.WithPrefix())
	check(t, err)
	values := map[string]string{}
	for _, kv := range found.Kvs {
		values[string(kv.Key)] = string(kv.Value)
	}
	return values
}

// keepBusy reads and writes some keys through each member. The function that it returns ends that, and counts the requests.
func keepBusy(t *testing.T, c *processes.Cluster, members []*processes.Member, keys ...string) (stop func() int64) {
	var requests atomic.Int64
	var stopped atomic.Bool
	var clients sync.WaitGroup
	for _, m := range members {
		client := c.Client(t, m)
		use := func() error {
			ctx, cancel := context.WithTimeout(context.Background(), tooLong)
			defer cancel()
			var puts []clientv3.Op
			for _, key := range keys {
				puts = append(puts, clientv3.OpPut(key+m.Name, "both"))
				if err := errors.Join(second(client.Put(ctx, key+m.Name, "one")), second(client.Get(ctx, key+m.Name))); err != nil {
					return err
				}
			}
			requests.Add(int64(2*len(keys) + 1))
			return second(client.Txn(ctx).Then(puts...).Commit())
		}
		check(t, use())
		clients.Go(func() {
			for !stopped.Load() {
				if err := use(); err != nil {
					t.Errorf("a request to another range through %s: %v", m.Name, err)
					return
				}
			}
		})
	}
	stop = func() int64 {
		stopped.Store(true)
		clients.Wait()
		return requests.Load()
	}
	t.Cleanup(func() { stop() })
	return stop
}

func TestOneRangeIsRecoveredWhileTheOthersServe(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Members: 9, Flags: []string{"--replicas", "3"}})
	live, gone := c.Members[:7], c.Members[7:]
	cli, client := commandLine{t, live}, c.Client(t, live[0])
	cli.expect(0, "", "range split /b /c")
	cli.place("/a", "n1", "n2", "n3")
	cli.place("/b", "n7", "n8", "n9")
	cli.place("/c", "n4", "n5", "n9")
	want := map[string]string{}
	var written int64
	for i := range 50 {
		key := fmt.Sprint("/b/", i)
		put, err := client.Put(within(t), key, key)
		check(t, err)
		want[key], written = key, put.Header.Revision
	}
	lost := cli.rangeAt("/b")
	cli.expect(7, "has a quorum", fmt.Sprint("range recover ", lost.ID))
	cli.expect(5, "does not exist", "range recover 999")
	// The survivor has every write, so that the test knows what it must find.
	check(t, second(c.Client(t, live[6]).Get(within(t), "/b/49")))
	inside := client.Watch(within(t), "/b/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	beside := client.Watch(within(t), "/c/watched", clientv3.WithCreatedNotify())
	<-inside
	<-beside

	for _, m := range gone {
		m.Kill()
	}
	if advice := cli.awaitLostRange("/b"); !strings.Contains(advice, fmt.Sprint("hawser range recover ", lost.ID)) {
		t.Errorf("the status does not name the command:\n%s", advice)
	}
	stop := keepBusy(t, c, live, "/a/", "/c/")
	r := cli.recoverRange(fmt.Sprint(lost.ID, " --allow-lost-writes"))
	if r.Source != "replica" || r.NodeName != "n7" || !slices.Equal(r.RangeIDs, []uint64{lost.ID}) || r.FirstRevision <= written {
		t.Errorf("the recovery: %+v", r)
	}
	if got := valuesUnder(t, client, "/b/"); !maps.Equal(got, want) {
		t.Errorf("the recovered range has %v", got)
	}
	check(t, second(client.Put(within(t), "/b/0", "after")))
	want["/b/0"] = "after"
	cli.until("three replicas", func() bool { return len(cli.rangeAt("/b").Replicas) == 3 })
	t.Logf("%d requests to other ranges meanwhile", stop())

	if ended := <-inside; ended.CompactRevision != r.FirstRevision {
		t.Errorf("the watcher of the range got %+v, want a compaction at %d", ended, r.FirstRevision)
	}
	if _, err := client.Get(within(t), "/b/1", clientv3.WithRev(written)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a read of the range's history: %v", err)
	}
	check(t, second(client.Get(within(t), "/a/", clientv3.WithRev(written))))
	check(t, second(client.Put(within(t), "/c/watched", "")))
	if got := <-beside; len(got.Events) != 1 {
		t.Errorf("the watcher of another range got %+v", got)
	}
	cli.expect(0, "An earlier recovery", fmt.Sprint("range recover ", lost.ID))

	// The two would be a quorum of the old range.
	for _, m := range gone {
		check(t, m.Start())
	}
	check(t, c.Await(within(t), gone...))
	for _, m := range gone {
		if got := valuesUnder(t, c.Client(t, m), "/b/"); !maps.Equal(got, want) {
			t.Errorf("after its return, %s has %v", m.Name, got)
		}
		cli.until("the erasure on "+m.Name, func() bool { return strings.Contains(m.Log(1<<20), "removed a replica") })
	}
	cli.expect(0, "", "range check")
}

func TestARecoveryFromAnEncryptedBackupAsksForItsKeyBeforeItPlans(t *testing.T) {
	dir := testcluster.Dir(t)
	backups, keyFile := filepath.Join(dir, "backups"), filepath.Join(dir, "key.txt")
	key, err := age.GenerateX25519Identity()
	check(t, err)
	check(t, os.WriteFile(keyFile, []byte(key.String()), 0o600))
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: dir, Flags: []string{"--replicas", "1"}})
	cli, client := commandLine{t, c.Members[:2]}, c.Client(t, c.Members[0])
	cli.expect(0, "", "cluster set planner=off")
	cli.expect(0, "", "range split /b")
	cli.place("/a", "n1")
	cli.place("/b", "n3")
	check(t, second(client.Put(within(t), "/b/key", "saved")))
	cli.expect(0, "", fmt.Sprint("backup create ", backups, " --recipient ", key.Recipient()))

	c.Members[2].Kill()
	cli.awaitLostRange("/b")
	command := "range recover --key /b --backups " + backups
	cli.expect(12, "--identity-file", command+" --dry-run")
	cli.expect(0, "Replaced", command+" --allow-lost-writes --identity-file "+keyFile)
	if got := valuesUnder(t, client, "/b/"); got["/b/key"] != "saved" {
		t.Errorf("the range has %v", got)
	}
}

func TestRangesWithoutASurvivorComeFromABackupOrEmpty(t *testing.T) {
	dir := testcluster.Dir(t)
	backups := filepath.Join(dir, "backups")
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: dir, Flags: []string{"--replicas", "1", "--backup-allowed-urls", backups}})
	cli, client := commandLine{t, c.Members[:2]}, c.Client(t, c.Members[0])
	cli.expect(0, "", "cluster set planner=off")
	cli.expect(0, "", "range split /b /c")
	cli.place("/a", "n1")
	cli.place("/b", "n3")
	cli.place("/c", "n3")
	saved := map[string]string{"/b/changed": "saved", "/b/deleted": "saved"}
	for i := range 30 { // These take several messages.
		saved[fmt.Sprint("/b/large-", i)] = strings.Repeat(fmt.Sprint(i), 20_000)
	}
	for key, value := range saved {
		check(t, second(client.Put(within(t), key, value)))
	}
	leases := map[string]clientv3.LeaseID{}
	for _, key := range []string{"/b/ended", "/b/leased"} {
		lease, err := client.Grant(within(t), 3600)
		check(t, err)
		check(t, second(client.Put(within(t), key, "", clientv3.WithLease(lease.ID))))
		leases[key] = lease.ID
	}
	last, err := client.Put(within(t), "/c/key", "saved")
	check(t, err)
	cli.expect(0, "", "cluster set backup-interval=1h backup-url="+backups)
	savedUpTo := func(revision int64) func() bool {
		return func() bool {
			var list struct {
				Backups []struct {
					Last int64 `json:"last_revision"`
				}
			}
			// This fails until the first backup has created the directory.
			out, _ := exec.CommandContext(within(t), compat.HawserBinary(t), "backup", "list", backups, "-o", "json").Output()
			return json.Unmarshal(out, &list) == nil && len(list.Backups) > 0 && list.Backups[len(list.Backups)-1].Last >= revision
		}
	}
	cli.until("a backup", savedUpTo(last.Header.Revision))
	check(t, second(client.Put(within(t), "/b/changed", "unsaved")))
	check(t, second(client.Delete(within(t), "/b/deleted")))
	revoked, err := client.Revoke(within(t), leases["/b/ended"])
	check(t, err)

	c.Members[2].Kill()
	cli.awaitLostRange("/b")
	cli.expect(7, "no live node has a usable replica", "range recover --key /b --from replica")
	cli.expect(2, "--from must be", "range recover --key /b --from elsewhere")
	cli.expect(11, fmt.Sprintf("at revisions %d to ", last.Header.Revision+1), "range recover --key /b")
	if plan := cli.recoverRange("--key /b --dry-run"); plan.Source != "backup" || plan.NewRangeID != 0 || plan.Last < revoked.Header.Revision || len(plan.Risks) != 1 {
		t.Errorf("the plan: %+v", plan)
	}
	if r := cli.recoverRange("--key /b --allow-lost-writes"); r.Kept != last.Header.Revision || r.EndedLeaseKeys != 1 {
		t.Errorf("the recovery: %+v", r)
	}
	saved["/b/leased"] = ""
	if got := valuesUnder(t, client, "/b/"); !maps.Equal(got, saved) {
		t.Errorf("the range has the keys %v, and /b/changed is %q", slices.Sorted(maps.Keys(got)), got["/b/changed"])
	}
	check(t, second(client.Revoke(within(t), leases["/b/leased"])))
	if got := valuesUnder(t, client, "/b/leased"); len(got) > 0 {
		t.Errorf("a key has outlived its lease: %v", got)
	}

	cli.expect(11, "--allow-empty-spans", "range recover --key /c --from empty --allow-lost-writes")
	cli.expect(0, "comes back empty", "range recover --key /c --from empty --allow-empty-spans")
	if got := valuesUnder(t, client, "/c/"); len(got) > 0 {
		t.Errorf("the empty range has %v", got)
	}

	// The backups go on, and have the keys as they are now.
	last, err = client.Put(within(t), "/c/new", "")
	check(t, err)
	cli.expect(0, "", "cluster set backup-interval=200ms")
	cli.until("a backup after the recoveries", savedUpTo(last.Header.Revision))
	cli.expect(0, "", "cluster set backup-interval=1h")
	check(t, c.Members[2].Start())
	check(t, c.Await(within(t), c.Members[2]))
	cli.place("/a", "n1")
	cli.place("/b", "n3")
	before := valuesUnder(t, client, "/b/")
	c.Members[2].Kill()
	cli.awaitLostRange("/b")
	cli.expect(0, "the backups in", "range recover --key /b --allow-lost-writes")
	if got := valuesUnder(t, client, "/b/"); !maps.Equal(got, before) {
		t.Errorf("after a second recovery the range has the keys %v", slices.Sorted(maps.Keys(got)))
	}
}

func TestAStandbyLoadsAgainAfterARecovery(t *testing.T) {
	dir := testcluster.Dir(t)
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: dir, Flags: []string{"--replicas", "1"}})
	standby := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Members: 1})
	cli, client := commandLine{t, c.Members[:2]}, c.Client(t, c.Members[0])
	cli.expect(0, "", "cluster set planner=off")
	cli.expect(0, "", "range split /b")
	cli.place("/a", "n1")
	cli.place("/b", "n3")
	check(t, second(client.Put(within(t), "/b/saved", "")))
	backups := filepath.Join(dir, "backups")
	cli.expect(0, "", "backup create "+backups)
	commandLine{t, standby.Members}.expect(0, "", "follow start --wait --source "+client.Endpoints()[0])

	c.Members[2].Kill()
	cli.awaitLostRange("/b")
	cli.expect(0, "", "range recover --key /b --allow-lost-writes --backups "+backups)
	check(t, second(client.Put(within(t), "/b/new", "")))
	copied := standby.Client(t, standby.Members[0])
	cli.until("both keys on the standby", func() bool {
		found, err := copied.Get(within(t), "/b/", clientv3.WithPrefix(), clientv3.WithSerializable())
		return err == nil && found.Count == 2
	})
}
