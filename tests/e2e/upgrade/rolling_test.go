package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// release is one from which clusters upgrade node by node.
type release struct {
	commit string
	// version is the highest cluster version that it supports.
	version placementpb.Version
}

var (
	version1Release = release{"23f513a", placementpb.Version1}
	version2Release = release{"740263f", placementpb.Version2}
	version3Release = release{"483ed28", placementpb.Version3}
	version4Release = release{"e0529a7", placementpb.Version4}
	version5Release = release{"05564a2", placementpb.Version5}
	version6Release = release{"2975f40", placementpb.Version6}
	version7Release = release{"0397d25", placementpb.Version7}
	releases        = []release{version1Release, version2Release, version3Release, version4Release, version5Release, version6Release, version7Release}
)

// raisedFrom is what `hawser upgrade finish` prints.
func raisedFrom(v placementpb.Version) string {
	if v == placementpb.MaxVersion {
		return fmt.Sprintf("already %d", v)
	}
	return fmt.Sprintf("from %d to %d", v, placementpb.MaxVersion)
}

// upgradedAt is what `hawser upgrade status` prints once all members run this release.
func upgradedAt(v placementpb.Version) string {
	if v == placementpb.MaxVersion {
		return "nothing to finish"
	}
	return fmt.Sprintf("The cluster version is %d. Run", v)
}

// rolling is a cluster under load whose members start whichever binary is installed.
type rolling struct {
	*processes.Cluster
	t         *testing.T
	link      string
	endpoints []string
	load      *load
}

func startRolling(t *testing.T, binary string, members int, flags ...string) *rolling {
	dir := testcluster.Dir(t)
	r := &rolling{t: t, link: filepath.Join(dir, "hawser")}
	r.install(binary)
	r.Cluster = processes.Run(t, processes.Options{Binary: r.link, Dir: dir, Members: members, Flags: append(flags, "--bcrypt-cost", "4")})
	for _, m := range r.Members {
		r.endpoints = append(r.endpoints, m.ClientURL())
	}
	enableAuth(t, connect(t, "", "", r.endpoints[0]))
	r.expect(0, "", "range", "split", "/app/data/1", "/app/data/2", "/app/data/3")
	r.load = startLoad(t, r.endpoints)
	r.load.progress()
	return r
}

func (r *rolling) install(binary string) {
	if err := os.Remove(r.link); !errors.Is(err, fs.ErrNotExist) {
		check(r.t, err)
	}
	check(r.t, os.Symlink(binary, r.link))
}

// replace restarts a member with the binary, as docs/upgrade.md says.
func (r *rolling) replace(m *processes.Member, binary string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), patience)
	defer cancel()
	if m.Running() {
		check(r.t, m.Terminate(ctx))
	}
	r.install(binary)
	check(r.t, m.Start())
	must(r.t)(connect(r.t, "root", rootPassword, m.ClientURL()).Get(ctx, "/app/", clientv3.WithPrefix(), clientv3.WithCountOnly()))
	r.load.progress()
}

// lead moves the sequencer to the member.
func (r *rolling) lead(m *processes.Member) {
	r.t.Helper()
	ctx := r.t.Context()
	c := connect(r.t, "root", rootPassword, m.ClientURL())
	testcluster.Wait(r.t, func() string { return m.Name + " to run the sequencer" }, func() bool {
		st, err := pb.NewMaintenanceClient(c.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
		check(r.t, err)
		if st.Leader == st.Header.MemberId {
			return true
		}
		for _, endpoint := range r.endpoints {
			_, _ = connect(r.t, "root", rootPassword, endpoint).MoveLeader(ctx, st.Header.MemberId) // only the leader can
		}
		return false
	})
	r.load.progress()
}

// expect runs a command against the first member.
func (r *rolling) expect(code int, text string, args ...string) {
	r.t.Helper()
	if out, got := hawser(r.t, r.endpoints[0], args...); got != code || !strings.Contains(out, text) {
		r.t.Fatalf("hawser %s: exit code %d, want %d and %q:\n%s", strings.Join(args, " "), got, code, text, out)
	}
}

func TestRollingUpgrade(t *testing.T) {
	for _, from := range releases {
		rollingUpgrade(t, from)
	}
}

func rollingUpgrade(t *testing.T, from release) {
	for _, members := range []int{3, 5} { // of five members of 23f513a, two hold no ranges
		t.Run(fmt.Sprint(from.commit, "-", members), func(t *testing.T) {
			old, current := releasedBinary(t, from.commit), compat.HawserBinary(t)
			r := startRolling(t, old, members)
			first, last := r.Members[0], r.Members[members-1]
			r.replace(first, current)
			for _, sequencer := range []*processes.Member{last, first} {
				r.lead(sequencer)
				if from.version < placementpb.MaxVersion {
					r.expect(7, `("`+last.Name+`") runs an older release`, "upgrade", "finish")
				}
			}
			for _, m := range r.Members[1:] {
				r.replace(m, current)
			}
			r.expect(0, upgradedAt(from.version), "upgrade", "status")
			r.expect(0, raisedFrom(from.version), "upgrade", "finish")
			r.load.progress()
			if from.version == placementpb.MaxVersion { // the earlier release still opens the data
				r.load.verify(r.endpoints)
				return
			}

			check(t, last.Terminate(t.Context()))
			r.install(old)
			check(t, last.Start())
			testcluster.Wait(t, func() string { return "the earlier release to exit" }, func() bool { return !last.Running() })
			if log := last.Log(1000); !strings.Contains(log, "newer release") {
				t.Errorf("the earlier release does not say why it exits:\n%s", log)
			}
			r.replace(last, current)
			r.load.verify(r.endpoints)
		})
	}
}

// Every member runs this release and leads for a while, so each has written what it writes.
func TestRollbackBeforeTheVersionIsRaised(t *testing.T) {
	for _, to := range releases {
		t.Run(to.commit, func(t *testing.T) { rollBack(t, to) })
	}
}

func rollBack(t *testing.T, to release) {
	old, current := releasedBinary(t, to.commit), compat.HawserBinary(t)
	r := startRolling(t, old, 3)
	for _, m := range r.Members {
		r.replace(m, current)
		r.lead(m)
	}
	r.expect(0, "", "range", "split", "/app/data/2/2")
	root := connect(t, "root", rootPassword, r.endpoints...)
	must(t)(root.UserAdd(t.Context(), "added", "while upgraded"))
	// These two rows have dates, which the release does not know.
	must(t)(root.UserGrantRole(t.Context(), "added", "app"))
	must(t)(root.RoleGrantPermission(t.Context(), "app", "/dated", "", clientv3.PermissionType(clientv3.PermRead)))

	// A refused finish must leave every member able to roll back.
	r.lead(r.Members[0])
	r.Members[2].Kill()
	if to.version < placementpb.MaxVersion {
		r.expect(7, `("n3") does not answer`, "upgrade", "finish")
	}
	for _, m := range slices.Backward(r.Members) {
		r.replace(m, old)
	}
	must(t)(connect(t, "added", "while upgraded", r.endpoints...).Get(t.Context(), "/dated"))

	// The cluster can still be upgraded afterwards.
	for _, m := range r.Members {
		r.replace(m, current)
	}
	r.expect(0, raisedFrom(to.version), "upgrade", "finish")
	r.load.progress()
	r.load.verify(r.endpoints)
}

// A member that is lost before its upgrade must not block the version that its removal needs.
func TestRemovingALostMemberRaisesTheVersion(t *testing.T) {
	old, current := releasedBinary(t, version1Release.commit), compat.HawserBinary(t)
	r := startRolling(t, old, 3)
	r.replace(r.Members[0], current)
	r.replace(r.Members[1], current)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	root := connect(t, "root", rootPassword, r.endpoints[0])
	for _, sequencer := range []*processes.Member{r.Members[2], r.Members[0]} {
		r.lead(sequencer)
		if _, err := root.MemberAddAsLearner(ctx, []string{"http://" + ports.Loopback(t)}); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("adding a member beside an earlier release, with the sequencer on %s: %v", sequencer.Name, err)
		}
	}
	r.expect(0, "The cluster version is 1.", "upgrade", "status")

	members, err := root.MemberList(ctx)
	check(t, err)
	lost := members.Members[slices.IndexFunc(members.Members, func(m *pb.Member) bool { return m.Name == "n3" })]
	r.Members[2].Kill()
	r.load.progress()
	must(t)(root.MemberRemove(ctx, lost.ID))
	r.expect(0, "The cluster version is 2.", "upgrade", "status")
	r.load.progress()
	r.load.verify(r.endpoints[:2])
}
