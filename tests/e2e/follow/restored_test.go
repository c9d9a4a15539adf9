package follow

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const restoredToken = "restored"

// restorable is an etcd with the key "kept", and a snapshot from which it can be restored under the same cluster ID.
type restorable struct {
	rig
	realEtcd
	saved string
}

func (r rig) restorable() restorable {
	e := restorable{r, r.etcd(processes.Options{Flags: []string{"--initial-cluster-token", restoredToken}}), filepath.Join(r.TempDir(), "db")}
	r.must(e.Put(r.ctx, "kept", ""))
	e.save()
	return e
}

func (e restorable) save() {
	m := e.cluster.Members[0]
	e.must(e.Defragment(e.ctx, m.ClientURL())) // It commits the puts to the file.
	db, err := os.ReadFile(filepath.Join(e.dir, m.Name, "member", "snap", "db"))
	e.must(nil, errors.Join(err, os.WriteFile(e.saved, db, 0o600)))
}

// putFive makes the writes that a restore loses.
func (e restorable) putFive() (revision int64) {
	for i := range 5 {
		put, err := e.Put(e.ctx, fmt.Sprint("lost", i), "")
		e.must(put, err)
		revision = put.Header.Revision
	}
	return revision
}

func (e restorable) restore(bump int64) {
	m := e.cluster.Members[0]
	m.Kill()
	e.must(nil, m.Wipe())
	args := []string{"snapshot", "restore", e.saved, "--skip-hash-check", "--data-dir", filepath.Join(e.dir, m.Name), "--name", m.Name,
		"--initial-cluster", m.Name + "=" + m.PeerURL(), "--initial-advertise-peer-urls", m.PeerURL(), "--initial-cluster-token", restoredToken}
	if bump > 0 {
		args = append(args, "--bump-revision", fmt.Sprint(bump), "--mark-compacted")
	}
	if out, err := exec.CommandContext(e.ctx, etcdtools.Etcdutl.Path(e), args...).CombinedOutput(); err != nil {
		e.Fatalf("%v: %s", err, out)
	}
	e.must(nil, errors.Join(m.Start(), e.cluster.Await(e.ctx, m)))
}

// moveOn rewrites the key "kept" and compacts, which removes every version from the revisions of the lost writes. The
// deletion also removes the key's count of versions.
func (e restorable) moveOn() {
	for range 10 {
		e.must(e.Put(e.ctx, "kept", ""))
	}
	e.must(e.Delete(e.ctx, "kept"))
	put, err := e.Put(e.ctx, "kept", "again")
	e.must(put, err)
	e.must(e.Compact(e.ctx, put.Header.Revision, clientv3.WithCompactPhysical()))
}

// idle adds Raft entries without a revision, as an etcd gathers them in its life.
func (e restorable) idle(entries int) {
	for range entries {
		e.must(e.AlarmList(e.ctx))
	}
}

func TestAStandbyKeepsWhatItsRestoredSourceHasLost(t *testing.T) {
	for name, c := range map[string]struct {
		bump int64
		// stopped keeps the standby away during the restore, and movesOn lets the source write and compact meanwhile.
		stopped, movesOn bool
	}{
		"a bump of a million":             {bump: 1e6},
		"a bump of a billion":             {bump: 1e9},
		"a bump of ten":                   {bump: 10},
		"a bump, and a later compaction":  {bump: 1e6, stopped: true, movesOn: true},
		"no bump, and a later compaction": {stopped: true, movesOn: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			etcd, s := r.restorable(), r.hawser(1, nil)
			etcd.idle(50)
			s.follow(etcd.settings())
			etcd.putFive()
			r.awaitCopy(etcd.Client, s.Client)
			before, err := r.contents(s.Client)
			r.must(before, err)
			if c.stopped {
				s.stop()
			}
			if etcd.restore(c.bump); c.movesOn {
				etcd.moveOn()
			}
			if !c.stopped {
				st := s.awaitStatus("a halt or a load", func(st *adminpb.FollowStatus) bool {
					return st.Phase == phaseHalted || st.Revision > before.Header.Revision
				})
				if !strings.Contains(st.Error, "5 keys") || !strings.Contains(st.Error, "--discard") {
					t.Fatalf("the status is %v", st)
				}
				r.wantRisk(s.start(etcd.settings()), risk.Discard, "5 keys")
				s.stop()
			}
			r.wantRisk(s.start(etcd.settings()), risk.Discard, "restored")
			if after, err := r.contents(s.Client); err != nil || !proto.Equal(before, after) {
				t.Fatalf("the copy is %v, %v", after, err)
			}

			r.must(s.admin.StartFollowing(r.ctx, &adminpb.StartFollowingRequest{Source: etcd.settings(), Discard: true}))
			r.awaitCopy(etcd.Client, s.Client)

			// The consent was for that one load.
			etcd.save()
			etcd.putFive()
			r.awaitCopy(etcd.Client, s.Client)
			etcd.restore(1e6)
			s.awaitPhase(phaseHalted)
		})
	}
}

func TestAStartDoesNotOfferADiscardThatHalts(t *testing.T) {
	r := newRig(t)
	etcd, s := r.restorable(), r.hawser(1, nil)
	s.follow(etcd.settings())
	r.must(etcd.Put(r.ctx, "kept", "newer"))
	r.awaitCopy(etcd.Client, s.Client)
	s.stop()
	etcd.restore(1e6)
	r.must(s.admin.StartFollowing(r.ctx, &adminpb.StartFollowingRequest{Source: etcd.settings(), Discard: true}))
	s.awaitPhase(phaseHalted)
	if err := s.start(etcd.settings()); err == nil || risk.Refused(err) != nil || !strings.Contains(err.Error(), "from an empty cluster") {
		t.Errorf("the start has returned %v", err)
	}
}

// The restored etcd has made up for its shorter log, so only its snapshot shows the bump.
func TestABumpIsFoundInTheSnapshot(t *testing.T) {
	r := newRig(t)
	etcd, s := r.restorable(), r.hawser(1, nil)
	s.follow(etcd.settings())
	etcd.putFive()
	r.awaitCopy(etcd.Client, s.Client)
	s.stop()
	etcd.restore(10)
	etcd.idle(300)
	etcd.moveOn()
	r.must(nil, s.start(etcd.settings()))
	if st := s.awaitPhase(phaseHalted); !strings.Contains(st.Error, "6 keys") {
		t.Errorf("the reason is %q", st.Error)
	}
}

func TestARestoreThatLosesNothingNeedsNoConsent(t *testing.T) {
	for _, bump := range []int64{0, 1e9} {
		t.Run(fmt.Sprint(bump), func(t *testing.T) {
			r := newRig(t)
			etcd, s := r.restorable(), r.hawser(1, nil)
			etcd.idle(50)
			s.follow(etcd.settings())
			etcd.putFive()
			r.awaitCopy(etcd.Client, s.Client)
			etcd.save()
			etcd.restore(bump)
			r.must(etcd.Put(r.ctx, "lost0", "later"))
			r.awaitCopy(etcd.Client, s.Client)

			// Nor does the old bump stand in the way of an ordinary load.
			s.awaitStatus("the end of the load", func(st *adminpb.FollowStatus) bool { return st.Phase == phaseFollowing && st.Load == nil })
			s.stop()
			r.must(etcd.Delete(r.ctx, "lost", clientv3.WithPrefix()))
			etcd.moveOn()
			r.must(nil, s.start(etcd.settings()))
			r.awaitCopy(etcd.Client, s.Client)
		})
	}
}

// Two restores of one backup have the same cluster ID, and the second begins at a higher revision.
func TestAStandbyKeepsWhatAHawserHasLostInASecondRestore(t *testing.T) {
	r := newRig(t)
	point, address := r.backUp(r.arrival(1, nil).root), ports.Loopback(t)
	peers := map[string]string{"n1": ports.Loopback(t), "n2": ports.Loopback(t)} // A single member would draw its IDs.
	configure := func(c *config.Config) {
		c.InitialCluster = fmt.Sprintf("n1=http://%s,n2=http://%s", peers["n1"], peers["n2"])
		c.ListenPeerURLs = []url.URL{{Scheme: "http", Host: peers[c.Name]}}
		c.InitialAdvertisePeerURLs = c.ListenPeerURLs
		if c.Name == "n1" {
			c.ListenClientURLs = []url.URL{{Scheme: "http", Host: address}}
		}
	}
	cluster := testcluster.NewCluster(t, len(peers), testcluster.Options{Configure: configure})
	restore := func() {
		for i, n := range cluster.Nodes {
			cfg := node.RestoreConfig{Config: config.Config{Name: fmt.Sprint("n", i+1), DataDir: n.Dir()}}
			configure(&cfg.Config)
			cfg.BumpAtStart = true
			r.must(testcluster.RestoreBackup(r.ctx, point, cfg))
		}
		cluster.Each((*testcluster.Node).Restart)
		r.await("the incarnation", func() bool { return cluster.Nodes[0].Inside().Core().Version.Incarnation() != 0 })
	}
	restore()
	s, source := r.hawser(1, nil), &adminpb.FollowSource{Endpoints: []string{address}, Login: "root", Password: "secret"}
	s.follow(source)
	put, err := serving(r).dialWith(clientv3.Config{Endpoints: source.Endpoints, Username: "root", Password: "secret"}).Put(r.ctx, "lost", "")
	r.must(put, err)
	s.awaitStatus("the put", func(st *adminpb.FollowStatus) bool { return st.Revision == put.Header.Revision })
	for _, n := range cluster.Nodes {
		n.Kill()
		n.Lose()
	}
	restore()
	st := s.awaitStatus("a halt or a load", func(st *adminpb.FollowStatus) bool {
		return st.Phase == phaseHalted || st.Revision > put.Header.Revision
	})
	if !strings.Contains(st.Error, "1 key") || !strings.Contains(st.Error, "--discard") {
		t.Errorf("the status is %v", st)
	}
}

func TestAMoveKeepsWhatItsRestoredSourceHasLost(t *testing.T) {
	for _, bump := range []int64{10, 1e6} {
		t.Run(fmt.Sprint(bump), func(t *testing.T) {
			r := newRig(t)
			etcd, a := r.restorable(), r.arrival(1, nil)
			r.must(nil, a.start(etcd.settings(), true))
			a.awaitRevision(0)
			revision := etcd.putFive()
			a.awaitRevision(revision)
			etcd.restore(bump)
			st := a.awaitStatus("a halt or a load", func(st *adminpb.FollowStatus) bool { return st.Phase == phaseHalted || st.Revision > revision })
			if !strings.Contains(st.Error, "--discard") {
				t.Fatalf("the status is %v", st)
			}
			r.wantRisk(a.start(etcd.settings(), true), risk.Discard, "restored")
			a.wantAbandonRefused()
			if got, err := a.root.Get(r.ctx, "a/lost", clientv3.WithPrefix()); err != nil || got.Count != 5 {
				t.Fatalf("the copy has %v, %v", got, err)
			}
			r.must(a.admin.StartMove(r.ctx, &adminpb.MoveRequest{Name: "a", Discard: true, Start: &adminpb.StartFollowingRequest{Source: etcd.settings()}}))
			a.wantMoved(etcd.Client, a.promote())
		})
	}
}
