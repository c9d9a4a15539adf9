package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// After random writes, splits, backups and compactions, all three commands agree with a plain model.
func TestUndoGivesTheValuesOfAnyKeptRevision(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := newUndoRig(t, testcluster.Options{})
			m := &undoModel{undoRig: r, random: rand.New(rand.NewPCG(seed, 0)), states: []map[string]string{1: {}}, oldest: 1}
			if seed%2 == 1 {
				m.backups = []any{"--backups", t.TempDir()}
			}
			for range 12 {
				for range 8 {
					m.disturb()
				}
				m.checkListings()
				m.checkUndo()
			}
		})
	}
}

// undoModel has every state of a store by revision.
type undoModel struct {
	*undoRig
	random *rand.Rand
	states []map[string]string
	events []modelEvent
	// backups are the flags that name them, if any. oldest is the first revision that is kept anywhere.
	backups           []any
	oldest, compacted int64
}

type modelEvent struct {
	revision              int64
	operation, key, value string
}

func (m *undoModel) key() string {
	return fmt.Sprintf("/%c/%s", 'a'+m.random.IntN(3), []string{"x", "x1", "y", "z\xff", "\x00"}[m.random.IntN(5)])
}

func (m *undoModel) present() int64 { return int64(len(m.states) - 1) }

// record adds the store's state, if it has a new revision. Each write is one revision and changes what it touches.
func (m *undoModel) record(revision int64) {
	if revision == m.present() {
		return
	}
	before, after := m.states[m.present()], m.values("/")
	m.states = append(m.states, after)
	if revision != m.present() {
		m.t.Fatalf("revision %d follows %d", revision, m.present()-1)
	}
	for key := range before {
		if _, kept := after[key]; !kept {
			m.events = append(m.events, modelEvent{revision, "delete", key, ""})
		}
	}
	for key, value := range after {
		if before[key] != value {
			m.events = append(m.events, modelEvent{revision, "put", key, value})
		}
	}
}

func (m *undoModel) disturb() {
	value := fmt.Sprint("v", m.present())
	switch n := m.random.IntN(20); {
	case n < 9:
		m.record(m.put(m.key(), value))
	case n < 12:
		resp, err := m.client.Txn(m.t.Context()).Then(clientv3.OpPut("/a/x", value), clientv3.OpDelete("/b/y"), clientv3.OpPut("/c/y", value)).Commit()
		m.check(resp, err)
		m.record(resp.Header.Revision)
	case n < 15:
		m.record(m.del(m.key()))
	case n < 16:
		m.record(m.del(m.key()[:1+m.random.IntN(3)], clientv3.WithPrefix()))
	case n < 17:
		if code, _, stderr := m.exec("range", "split", "--key-format", "hex", fmt.Sprintf("%x", m.key())); code != 0 && code != exitBoundary {
			m.t.Fatal(stderr)
		}
	case m.present() > max(m.compacted, 1):
		if m.compacted += 1 + m.random.Int64N(m.present()-m.compacted); m.backups == nil {
			m.oldest = m.compacted
		} else {
			m.expect(0, "", "backup", "create", m.backups[1], fmt.Sprint("--full=", m.random.IntN(3) == 0))
		}
		m.check(m.client.Compact(m.t.Context(), m.compacted, clientv3.WithCompactPhysical()))
	}
}

// kept draws a revision from one on.
func (m *undoModel) kept(from int64) int64 { return from + m.random.Int64N(m.present()-from+1) }

func (m *undoModel) checkListings() {
	since := m.kept(m.oldest)
	until, prefix, key := m.kept(since), m.key()[:m.random.IntN(4)], m.key()
	compare := func(include func(string) bool, args ...any) []changeJSON {
		var got, want []string
		listed := m.changes(slices.Concat(args, []any{"--since", since, "--until", until, "--values"}, m.backups)...)
		for _, c := range listed {
			got = append(got, fmt.Sprint(modelEvent{c.Revision, c.Operation, string(c.Key), string(c.Value)}))
		}
		for _, e := range m.events {
			if since < e.revision && e.revision <= until && include(e.key) {
				want = append(want, fmt.Sprint(e))
			}
		}
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			m.t.Fatalf("%q from %d to %d, compacted at %d:\n got %q\nwant %q", args, since, until, m.compacted, got, want)
		}
		return listed
	}
	changes := compare(func(k string) bool { return strings.HasPrefix(k, prefix) }, "changes", prefix)
	history := compare(func(k string) bool { return k == key }, "history", key, "--limit", 0)
	slices.Reverse(history)
	byRevision := func(a, b changeJSON) int { return int(a.Revision - b.Revision) }
	if !slices.IsSortedFunc(changes, byRevision) || !slices.IsSortedFunc(history, byRevision) {
		m.t.Fatalf("out of order: %v, %v", changes, history)
	}
}

func (m *undoModel) checkUndo() {
	if m.oldest > 1 {
		m.expect(exitNotFound, fmt.Sprint("goes back to revision ", m.oldest), "undo", "--prefix", "", "--to", m.oldest-1, "--yes")
	}
	to, prefix, present := m.kept(m.oldest), m.key()[:m.random.IntN(4)], m.states[m.present()]
	until := m.present()
	if m.random.IntN(3) == 0 {
		until = m.kept(to)
	}
	// A key goes back unless it is outside the prefix, or was written later.
	stays := func(key string) bool {
		return !strings.HasPrefix(key, prefix) || slices.ContainsFunc(m.events, func(e modelEvent) bool { return e.key == key && e.revision > until })
	}
	want, back := maps.Clone(present), maps.Clone(m.states[to])
	maps.DeleteFunc(want, func(key, _ string) bool { return !stays(key) })
	maps.DeleteFunc(back, func(key, _ string) bool { return stays(key) })
	maps.Copy(want, back)

	report := m.undo(append([]any{"--prefix", prefix, "--to", to, "--until", until}, m.backups...)...)
	m.wantValues("/", want)
	if changed := !maps.Equal(want, present); changed != (report.Revisions == 1) || changed != (report.UndoCommand != "") {
		m.t.Fatalf("changed: %v, but the report is %+v", changed, report)
	} else if changed {
		m.record(report.LastRevision)
		m.record(m.undo(printed(report.UndoCommand)...).LastRevision)
		m.wantValues("/", present)
	}
}

func TestUndoOfAKeyLeavesItsNeighbours(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.put("/cfg/db", "good")
	good := r.put("/cfg/db-replica", "old")
	r.put("/cfg/db", "bad")
	r.put("/cfg/db-replica", "new")
	dir := t.TempDir()
	r.expect(0, "", "backup", "create", dir)
	want := map[string]string{"/cfg/db": "good", "/cfg/db-replica": "new"}
	r.undo("/cfg/db", "--to", good)
	r.wantValues("/", want)

	r.put("/cfg/db", "bad")
	r.compact()
	r.undo("/cfg/db", "--to", good, "--backups", dir)
	r.wantValues("/", want)
}

func TestUndoOfAnUnchangedKeyNamesThePrefixFlag(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.put("/cfg/db", "good")
	mistake := r.del("/cfg/db")
	r.expect(0, "write --prefix before it", "undo", "/cfg/", "--revision", mistake, "--yes")
	r.expect(0, "write --prefix before it", "undo", "/cfg/", "--revision", mistake, "--dry-run")
	if output := r.expect(0, "Undone", "undo", "/cfg/db", "--revision", mistake, "--yes"); strings.Contains(output, "write --prefix before it") {
		t.Errorf("an undo that changes its key prints:\n%s", output)
	}
}

func TestUndoAsksFirst(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.put("a", "1")
	good := r.put("b", "1")
	r.del("a")
	r.put("b", "2")
	r.put("c", "2")
	mistake, undo := r.values(""), []any{"undo", "--prefix", "", "--to", revisionText(good)}
	const preview = `create  "a"\n  change  "b"\n  delete  "c"\nTo create: 1, to change: 1, to delete: 1, left alone: 0\n`
	r.expect(exitNeedsConsent, preview+".*--yes accepts this", undo...)
	r.expect(0, preview+"$", append(undo, "--dry-run", "--yes")...)
	if report := r.undo(append(undo[1:], "--dry-run")...); report.Result != nil || report.Plan["delete"].Count != 1 {
		t.Errorf("a dry run reports %+v", report)
	}
	r.terminal = answering{answer: ""}
	r.expect(exitNeedsConsent, preview+`.*\[y/N\].*nothing was changed`, undo...)
	r.wantValues("", mistake)
	r.terminal = answering{answer: "y"}
	r.expect(0, preview+`Undone in revision 7 .*To undo this: hawser undo --prefix '' --revision 7 `, undo...)
	r.wantValues("", map[string]string{"a": "1", "b": "1"})
	r.terminal = nil
	r.expect(0, "Nothing was changed", undo...)
}

func TestCtrlCAtTheQuestionSaysThatNothingWasChanged(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	revision := r.put("k", "v")
	r.signals = make(chan os.Signal, 1)
	r.terminal = answering{answer: "y", meanwhile: func() {
		r.signals <- os.Interrupt
		<-t.Context().Done()
	}}
	r.expect(exitInterrupted, "interrupted; nothing was changed", "undo", "k", "--revision", revision)
	r.wantValues("", map[string]string{"k": "v"})
}

func TestUndoNeverOverwritesAWriteAfterItsPreview(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{Splits: []string{"d"}})
	lease, err := r.client.Grant(t.Context(), 3600)
	r.check(lease, err)
	r.put("leased", "old", clientv3.WithLease(lease.ID))
	var good int64
	for _, key := range []string{"changed", "created", "created and deleted", "untouched"} {
		good = r.put(key, "old")
	}
	r.del("", clientv3.WithPrefix())
	r.put("changed", "bad")
	r.put("deleted", "bad")
	r.terminal = answering{answer: "y", meanwhile: func() {
		for _, key := range []string{"changed", "created", "created and deleted", "deleted"} {
			r.put(key, "later")
		}
		r.del("created and deleted")
		r.check(r.client.Revoke(t.Context(), lease.ID))
	}}
	r.expect(exitPrecondition, `lease has ended\)  "leased".*Undone in revision \d+ \(created: 1, changed: 0, deleted: 0\).*after the preview: 4;`, "undo", "--prefix", "", "--to", good)
	r.wantValues("", map[string]string{"changed": "later", "created": "later", "deleted": "later", "untouched": "old"})
}

func TestUndoLeavesLaterWorkAlone(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	good := r.fill("/k", 4, "old")
	mistake := r.del("/k", clientv3.WithPrefix())
	r.put("/k00000", "by hand")
	r.put("/k00001", "by hand")
	r.del("/k00001")
	r.put("/new", "work")
	report := r.undo("--prefix", "/", "--revision", mistake)
	want := map[string]string{"/k00000": "by hand", "/k00002": "old", "/k00003": "old", "/new": "work"}
	if r.wantValues("/", want); report.Plan["written_later"].Count != 2 {
		t.Errorf("the plan is %v", report.Plan)
	}
	r.undo("--prefix", "/", "--to", good, "--deleted-only")
	want["/k00001"] = "by hand"
	r.wantValues("/", want)
}

// There are more leases than are asked for one by one.
func TestUndoLeavesOutKeysWhoseLeaseHasEnded(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	var ids []clientv3.LeaseID
	var good int64
	for i := range 80 {
		lease, err := r.client.Grant(t.Context(), 3600)
		r.check(lease, err)
		ids, good = append(ids, lease.ID), r.put(fmt.Sprintf("k%02d", i), "v", clientv3.WithLease(lease.ID))
	}
	r.del("k", clientv3.WithPrefix())
	for i := 0; i < len(ids); i += 2 {
		r.check(r.client.Revoke(t.Context(), ids[i]))
	}
	if out := r.expect(exitPrecondition, "created: 40,.*leases have ended: 40", "undo", "--prefix", "k", "--to", good, "--yes", "--list-all"); strings.Count(out, "lease has ended") != 40 {
		t.Errorf("not all keys are listed:\n%s", out)
	}
	resp, err := r.client.Get(t.Context(), "k", clientv3.WithPrefix())
	r.check(resp, err)
	for i, kv := range resp.Kvs {
		if kv.Lease != int64(ids[2*i+1]) {
			t.Errorf("%s has lease %x", kv.Key, kv.Lease)
		}
	}
}

func TestUndoIsOneRevisionWhereThatFits(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{Splits: []string{"/k02000"}})
	for n, revisions := range map[int]int64{4032: 1, 4033: 41} {
		good := r.fill("/k", n, "v")
		want := r.values("/")
		r.del("/", clientv3.WithPrefix())
		report := r.undo("--prefix", "/", "--to", good)
		if r.wantValues("/", want); report.Revisions != revisions {
			t.Errorf("%d keys took %d revisions, want %d", n, report.Revisions, revisions)
		}
		r.undo(printed(report.UndoCommand)...)
		r.wantValues("/", map[string]string{})
	}
}

// The sizes cross the limit in steps that are smaller than the framing of a request.
func TestUndoSaysTrulyWhetherItIsOneRevision(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	const keys = 1000
	outcomes := map[bool]int{}
	for size := 1520; size <= 1565; size += 9 {
		good := r.fill("/k", keys, strings.Repeat("v", size))
		r.del("/", clientv3.WithPrefix())
		out := r.expect(0, "", "undo", "--prefix", "/", "--to", good, "--yes")
		isOne := strings.Contains(out, "Undone in revision ")
		if outcomes[isOne]++; isOne == strings.Contains(out, "several revisions") {
			t.Errorf("values of %d bytes:\n%s", size, out)
		}
	}
	if len(outcomes) != 2 {
		t.Errorf("the sizes do not cross the limit: %v", outcomes)
	}
}

func TestDeletedOnlyBringsBackTheLastValues(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.put("/untouched", "1")
	r.put("/stays", "1")
	to := r.put("/updated", "1")
	r.put("/updated", "2")
	r.put("/u\x00", "new")
	r.put("/stays", "2")
	want := r.values("/")
	r.del("/u", clientv3.WithPrefix())
	r.expect(0, "1 of the deleted keys were created after", "undo", "--prefix", "/", "--to", to, "--deleted-only", "--yes")
	r.wantValues("/", want)
}

func TestJSONOfAnIncompleteUndoNamesEveryKey(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	lease, err := r.client.Grant(t.Context(), 3600)
	r.check(lease, err)
	for i := range 30 {
		r.put(fmt.Sprint("/leased", i), "v", clientv3.WithLease(lease.ID))
	}
	good := r.fill("/k", 30, "v")
	r.del("/", clientv3.WithPrefix())
	r.check(r.client.Revoke(t.Context(), lease.ID))
	var report undoJSON
	code, stdout, _ := r.exec("undo", "--prefix", "/", "--to", good, "--yes", "--list-all", "-o", "json")
	r.check(nil, json.Unmarshal([]byte(stdout), &report))
	if code != exitPrecondition || report.Complete || len(report.Plan["lease_ended"].Keys) != 30 || len(report.Result["create"].Keys) != 30 {
		t.Errorf("code %d:\n%s", code, stdout)
	}
}

func TestUndoWithinLowerLimits(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{Configure: func(c *config.Config) { c.MaxTxnOps, c.MaxRequestBytes = 8, 4096 }})
	want := map[string]string{}
	for i := range 30 {
		want[fmt.Sprint("k", i)] = strings.Repeat("v", 500)
		r.put(fmt.Sprint("k", i), strings.Repeat("v", 500))
	}
	good := r.put(strings.Repeat("long", 700), "v")
	r.del("", clientv3.WithPrefix())
	r.expect(exitPrecondition, "too large for a guarded write.*created: 30,.*--max-request-bytes", "undo", "--prefix", "", "--to", good, "--yes")
	r.wantValues("", want)
}

func TestFailedUndoIsResumed(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.awaitTimes()
	good := r.fill("/k", 5000, "old")
	want := r.values("/")
	r.del("/", clientv3.WithPrefix())
	r.expect(0, "", "quota", "set", "/", "--keys", 1000)
	out := r.expect(exitFailed, `resume it with: .*partly written \(created: [1-9]`, "undo", "--prefix", "/", "--to", good, "--yes")
	r.expect(0, "", "quota", "remove", "/")
	for _, key := range []string{"/k00000", "/k04999", "/new"} {
		want[key] = "later"
		r.put(key, "later")
	}
	resume := printed(regexp.MustCompile(`To resume it: (.*)`).FindStringSubmatch(out)[1])
	r.expect(0, "left alone: 2\nUndone in revision", append([]any{"undo", "--yes"}, resume...)...)
	r.wantValues("/", want)
}

// The commands work through any member, and the dates outlive the sequencer.
func TestUndoByTimeAfterAFailover(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"/k00010"}})
	leader := cluster.Leader()
	r := undoRigOf(t, cluster.Nodes[(slices.Index(cluster.Nodes, leader)+1)%3])
	r.awaitTimes()
	good := r.fill("/k", 20, "v")
	want, at := r.values("/"), r.settledTime()
	r.del("/", clientv3.WithPrefix())
	r.settledTime()
	leader.Kill()
	testcluster.Wait(t, func() string { return "a new sequencer" }, func() bool {
		code, _, _ := r.exec("history", "/k00000")
		return code == 0
	})
	if report := r.undo("--prefix", "/", "--to", at); report.ToRevision != good {
		t.Errorf("%s is revision %d, want %d", at, report.ToRevision, good)
	}
	r.wantValues("/", want)
}

func TestUndoUsesOnlyThisClustersBackups(t *testing.T) {
	other, dir := newUndoRig(t, testcluster.Options{}), t.TempDir()
	other.put("k", "foreign")
	other.expect(0, "", "backup", "create", dir)
	// This one is founded with the same flags, and so may have the same ID.
	r := undoRigOf(t, testcluster.Start(t, testcluster.Options{FS: vfs.NewMem()}))
	r.settledTime()
	r.settledTime()
	good := r.put("k", "own")
	r.del("k")
	r.compact()
	r.expect(exitNotFound, "another cluster.*no usable backup", "undo", "k", "--to", good, "--yes", "--backups", dir)
}

func TestUndoRejectsBadArguments(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.awaitTimes()
	r.put("k", "1")
	r.put("k", "2")
	for line, pattern := range map[string]string{
		"undo --to 2":                            "either a KEY or --prefix",
		"undo k --prefix k --to 2":               "either a KEY or --prefix",
		"undo k":                                 "either --to",
		"undo k --to 2 --revision 3":             "either --to",
		"undo k --revision 3 --until 3":          "--until goes with --to",
		"undo k --to 3 --until 2":                "after --until",
		"undo k --to 0":                          "start at 1",
		"undo k --to yesterday":                  "an age such as 10m",
		"undo k --to=-5m":                        "an age such as 10m",
		"undo k --to 99":                         "in the future",
		"undo k --to 2999-01-01T00:00:00Z":       "in the future",
		"changes k":                              "give --since",
		"changes k --since 3 --until 2":          "after --until",
		"changes k --since 1 --depth 2":          "needs --summary",
		"history k --diff --values":              "not both",
		"history k --audit-log /no/such/file":    "--audit-log",
		"backup restore dir --dry-run":           "add --prefix",
		"backup restore dir --prefix k --time 0": "--time must be",
	} {
		r.expect(exitUsage, pattern, printed(line)...)
	}
	r.expect(exitNotFound, "^Error: --to: .*precedes the first known time", "undo", "k", "--to", "24h", "--yes")
	r.wantValues("", map[string]string{"k": "2"})
}

// The backup has recorded the delete, and three keys were rewritten by hand since.
func TestPrefixRestoreSaysWhatItDeletes(t *testing.T) {
	r, dir := newUndoRig(t, testcluster.Options{}), t.TempDir()
	r.fill("/app/", 20, "v")
	r.del("/app/", clientv3.WithPrefix())
	r.expect(0, "", "backup", "create", dir)
	r.fill("/app/", 3, "by hand")
	byHand, restore := r.values("/"), []any{"backup", "restore", dir, "--prefix", "/app/", "--existing", "replace"}
	r.expect(0, `delete  "/app/00002"\nTo create: 0, to change: 0, to delete: 3.*has no key with prefix`, append(restore, "--dry-run")...)
	r.terminal = answering{answer: "n"}
	r.expect(exitNeedsConsent, `to delete: 3.*\[y/N\]`, restore...)
	r.wantValues("/", byHand)

	r.terminal = nil
	r.expect(exitNeedsConsent, "deleted: 3.*--yes", restore...)
	r.wantValues("/", byHand)
	out := r.expect(0, "deleted: 3.*backup lacks them: 3\nTo undo this: .*has no key with prefix", append(restore, "--yes")...)
	r.wantValues("/", map[string]string{})
	r.undo(printed(regexp.MustCompile(`To undo this: (.*)`).FindStringSubmatch(out)[1])...)
	r.wantValues("/", byHand)

	r.terminal = answering{answer: "y", meanwhile: func() { r.put("/app/00001", "later") }}
	r.expect(0, "kept: 1, deleted: 2", restore...)
	r.wantValues("/", map[string]string{"/app/00001": "later"})
}
