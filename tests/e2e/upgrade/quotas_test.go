package upgrade

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// restart stops a member, and starts it with the binary.
func (r *rolling) restart(m *processes.Member, binary string) {
	check(r.t, m.Terminate(r.t.Context()))
	r.install(binary)
	check(r.t, m.Start())
}

// The only range has one replica. So one of the two releases has to ask the meter of the other.
func TestMetersServeBothReleases(t *testing.T) {
	old, current := releasedBinary(t, latestRelease), compat.HawserBinary(t)
	r := startQuiet(t, old, 2, "--replicas", "1")
	for round, binaries := range [][]string{{current, old}, {old, current}} {
		for i, m := range r.Members {
			r.restart(m, binaries[i])
		}
		for i, endpoint := range r.endpoints {
			c, name := connect(t, "root", rootPassword, endpoint), fmt.Sprintf("t%d%d", round, i)
			fill := func(key func(int) string) (puts int) {
				for ; puts < 100; puts++ {
					_, err := c.Put(t.Context(), key(puts), strings.Repeat("x", 1000))
					if errors.Is(err, rpctypes.ErrNoSpace) {
						break
					}
					check(t, err)
				}
				return puts
			}
			r.expect(0, "", "quota", "set", "/keys/"+name, "--keys", "20")
			r.expect(0, "", "tenant", "create", name, "--prefix", "/"+name+"/", "--history-quota", "16KiB", "--history-action", "refuse")
			must(t)(c.Get(t.Context(), "/")) // The server now has both quotas.
			if puts := fill(func(n int) string { return fmt.Sprint("/keys/", name, n) }); puts != 20 {
				t.Errorf("%s: a quota of 20 keys takes %d", name, puts)
			}
			if puts := fill(func(int) string { return "/" + name + "/k" }); puts < 16 || puts > 19 {
				t.Errorf("%s: a history quota of 16 versions takes %d", name, puts)
			}
			usage, err := adminpb.NewAdminClient(c.ActiveConnection()).Usage(t.Context(), &adminpb.UsageRequest{Prefix: []byte("/keys/" + name)})
			if check(t, err); usage.Root.Keys != 20 || len(usage.MissingRanges) > 0 {
				t.Errorf("%s: the usage is %v", name, usage)
			}
		}
	}
}

// No process runs for a whole window, so each release needs the ages that the one before it has left.
func TestAgesOutlastAnUpgradeAndARollback(t *testing.T) {
	const window = 6 * time.Second
	old, current := releasedBinary(t, latestRelease), compat.HawserBinary(t)
	r := startQuiet(t, old, 1, "--auto-compaction-retention", window.String())
	// overwritten has, for each revision that is not compacted yet, a time before the next one.
	overwritten := map[int64]time.Time{}
	// run writes for two thirds of a window, and returns how many revisions were compacted meanwhile.
	run := func() (compacted int) {
		c := connect(t, "root", rootPassword, r.endpoints[0])
		pace := time.NewTicker(window / 40)
		defer pace.Stop()
		for end := time.Now().Add(window * 2 / 3); time.Now().Before(end); <-pace.C {
			began := time.Now()
			put, err := c.Put(t.Context(), "k", "")
			check(t, err)
			overwritten[put.Header.Revision-1] = began
			for revision, at := range overwritten {
				if _, err := c.Get(t.Context(), "k", clientv3.WithRev(revision)); !errors.Is(err, rpctypes.ErrCompacted) {
					check(t, err)
					continue
				}
				if age := time.Since(at); age < window {
					t.Fatalf("revision %d is compacted after %v", revision, age)
				}
				delete(overwritten, revision)
				compacted++
			}
		}
		return compacted
	}
	run()
	for i, binary := range []string{current, old} {
		r.restart(r.Members[0], binary)
		if run() == 0 && i == 0 {
			t.Error("this release has compacted nothing of what the earlier one wrote")
		}
	}
}
