package upgrade

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The range of "/z" loses its quorum. Its survivors then restart with this release, with one that does not
// know the earlier marks, and with this one again. A recovery must prove the writes from before the loss,
// and none from after a crash of the sequencer.
func TestEarlierMarksOutlastARollback(t *testing.T) {
	old, current := releasedBinary(t, version6Release.commit), compat.HawserBinary(t)
	dir := testcluster.Dir(t)
	r := &rolling{t: t, link: filepath.Join(dir, "hawser")}
	r.install(old)
	r.Cluster = processes.Run(t, processes.Options{Binary: r.link, Dir: dir, Members: 5, Flags: []string{"--replicas", "3"}})
	victims, survivors := separateRanges(t, r.Cluster)
	// The victims keep the old release, so the cluster version stays low enough for the rollback.
	r.install(current)
	for _, m := range survivors {
		m.Kill()
		check(t, m.Start())
	}
	c := r.Client(t, survivors[0])
	// put returns once all survivors have had a cut with its revision.
	put := func(keys ...string) (revision int64) {
		for _, key := range keys {
			testcluster.Wait(t, func() string { return "a put" }, func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				resp, err := c.Put(ctx, key, "")
				if err == nil {
					revision = resp.Header.Revision
				}
				return err == nil
			})
		}
		for _, m := range survivors {
			member := r.Client(t, m)
			testcluster.Wait(t, func() string { return "the cut on " + m.Name }, func() bool {
				resp, err := member.Get(t.Context(), keys[len(keys)-1], clientv3.WithSerializable())
				return err == nil && resp.Header.Revision >= revision
			})
		}
		return revision
	}
	keys := []string{"/z"}
	for i := range 200 {
		keys = append(keys, fmt.Sprint("/a/", i))
	}
	put(keys...)
	for _, m := range victims {
		m.Kill()
	}
	provable := put("/a/last") // It is an upper limit, because a victim may have had the sequencer.
	stop := func() { crashSequencer(t, r.Cluster, survivors) }
	for _, binary := range []string{current, current, current, old, old, current} {
		stop()
		r.install(binary)
		for _, m := range survivors {
			check(t, m.Start())
		}
		put("/b")
	}
	stop()
	args := []string{"recover", "plan", "-o", "json"}
	for _, m := range survivors {
		args = append(args, filepath.Join(dir, m.Name))
	}
	for binary, least := range map[string]int64{current: int64(len(keys)), old: 1} {
		args := args
		if binary == current {
			args = append(slices.Clip(args), "--allow-lost-writes") // The puts after the crash cannot be proven.
		}
		out, code := command(t, binary, args...)
		var plan struct {
			Keys     int64
			Proven   int64 `json:"proven_revision"`
			Warnings []string
		}
		if err := json.Unmarshal([]byte(out), &plan); err != nil || code != 0 || plan.Keys < least || plan.Proven > provable || len(plan.Warnings) > 0 {
			t.Errorf("%s must keep %d keys, and prove at most revision %d: %v\n%s", binary, least, provable, err, out)
		}
	}
}

// crashSequencer kills the sequencer's member, and then stops the others cleanly. A kill within a tick of
// a cut would lose their marks of that cut, which are stored later and without an fsync.
func crashSequencer(t *testing.T, cluster *processes.Cluster, members []*processes.Member) {
	t.Helper()
	sequencer := slices.IndexFunc(members, func(m *processes.Member) bool {
		status, err := cluster.Client(t, m).Status(t.Context(), m.ClientURL())
		check(t, err)
		return status.Leader == status.Header.MemberId
	})
	if sequencer < 0 {
		t.Fatal("no member runs the sequencer")
	}
	members[sequencer].Kill()
	for i, m := range members {
		if i != sequencer {
			check(t, m.Terminate(t.Context()))
		}
	}
}

// separateRanges splits at "/z", and returns two of that range's members. It moves the other range off them.
func separateRanges(t *testing.T, cluster *processes.Cluster) (victims, survivors []*processes.Member) {
	run := func(args ...string) {
		t.Helper()
		args = append(args, "--endpoints", cluster.Members[0].ClientURL(), "--command-timeout", "1m")
		if out, code := command(t, compat.HawserBinary(t), args...); code != 0 {
			t.Fatalf("%q: %s", args, out)
		}
	}
	run("cluster", "set", "planner=off")
	run("range", "split", "/z")
	c := cluster.Client(t, cluster.Members[0])
	ranges, err := adminpb.NewAdminClient(c.ActiveConnection()).ListRanges(t.Context(), &adminpb.ListRangesRequest{})
	check(t, err)
	members, err := c.MemberList(t.Context())
	check(t, err)
	var spare []string
	for _, member := range members.Members {
		m := cluster.Members[slices.IndexFunc(cluster.Members, func(m *processes.Member) bool { return m.Name == member.Name })]
		holds := ranges.Ranges[1].Desc.HasVoterOn(member.ID)
		if holds && len(victims) < 2 {
			victims = append(victims, m)
			continue
		}
		survivors = append(survivors, m)
		if !holds {
			spare = append(spare, m.Name)
		}
	}
	for i, m := range victims {
		run("range", "move", fmt.Sprint(ranges.Ranges[0].Desc.RangeId), m.Name, spare[i])
	}
	return victims, survivors
}
