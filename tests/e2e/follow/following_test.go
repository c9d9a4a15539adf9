package follow

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

func TestFollowAndPromote(t *testing.T) {
	r := newRig(t)
	etcd, s := r.etcd(processes.Options{}), r.hawser(3, nil)
	compacted := r.write(etcd.Client, 1, 40)
	r.must(etcd.Compact(r.ctx, compacted))
	r.write(etcd.Client, 2, 20)
	w := r.keepWriting(etcd.Client)
	s.follow(etcd.settings())
	w.awaitFollowed(s)
	r.wantWritable(s.Client, false)

	p := s.promote()
	r.wantWritable(etcd.Client, false)
	w.stop()
	if last := w.acknowledged.Load(); p.Revision < last || p.ComparedKeys == 0 || p.Forced {
		t.Errorf("the source acknowledged revision %d, and the promotion is %v", last, p)
	}
	r.awaitCopy(etcd.Client, s.Client)
	if want, got := r.history(etcd.Client, compacted, p.Revision), r.history(s.Client, compacted, p.Revision); !slices.Equal(want, got) {
		t.Errorf("the source's events are\n%q, and the follower's\n%q", want, got)
	}
	if want, got := r.leases(etcd.Client), r.leases(s.Client); len(want) == 0 || !maps.Equal(want, got) {
		t.Errorf("the source's leases are %v, and the follower's %v", want, got)
	}
	if put, err := s.Put(r.ctx, "next", ""); err != nil || put.Header.Revision != p.Revision+1 {
		t.Errorf("the first put after revision %d: %v, %v", p.Revision, put, err)
	}
	if again, err := s.admin.Promote(r.ctx, &adminpb.PromoteRequest{}); err != nil || again.Promotion.Attempt != p.Attempt {
		t.Errorf("a repeated request: %v, %v", again, err)
	}
}

func TestLeasesAndCompactionsAreCopied(t *testing.T) {
	r := newRig(t)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	s.follow(etcd.settings())
	unused, err := etcd.Grant(r.ctx, 777)
	r.must(unused, err)
	revision := r.write(etcd.Client, 1, 30)
	sameLeases := func() bool { return maps.Equal(r.leases(etcd.Client), r.leases(s.Client)) }
	r.await("the new leases", sameLeases)
	r.must(etcd.Revoke(r.ctx, unused.ID))
	r.await("the end of a lease without keys", sameLeases)

	r.must(etcd.Compact(r.ctx, revision))
	r.await("the compaction", func() bool {
		_, err := s.Get(r.ctx, "a", clientv3.WithRev(revision-1), clientv3.WithSerializable())
		return errors.Is(err, rpctypes.ErrCompacted)
	})
	r.must(s.Get(r.ctx, "a", clientv3.WithRev(revision), clientv3.WithSerializable()))
	s.awaitStatus("no lag", func(st *adminpb.FollowStatus) bool {
		return st.Error == "" && st.LagMs == 0 && st.LagRevisions == 0 && st.SourceRevision >= revision && st.NodeId != 0
	})

	etcd.cluster.Members[0].Kill()
	s.awaitStatus("an error and a growing lag", func(st *adminpb.FollowStatus) bool { return st.Error != "" && st.LagMs > 1500 })
}

func TestStartChangesNothingOnErrors(t *testing.T) {
	r := newRig(t)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	rejects := func(source *adminpb.FollowSource, code codes.Code, text string) {
		t.Helper()
		r.wantError(s.start(source), code, text)
		if state := s.cluster.Nodes[0].Inside().Core().Follow.State(); state != nil {
			t.Fatalf("after %q the state is %v", text, state)
		}
	}
	rejects(nil, codes.InvalidArgument, "endpoints")
	rejects(&adminpb.FollowSource{Endpoints: []string{ports.Loopback(t)}}, codes.FailedPrecondition, "cannot reach the source")
	rejects(s.settings(), codes.FailedPrecondition, "the source is this cluster")

	r.must(s.RoleAdd(r.ctx, "mine"))
	rejects(etcd.settings(), codes.FailedPrecondition, "--replace-auth")
	r.must(s.RoleDelete(r.ctx, "mine"))
	lease, err := s.Grant(r.ctx, 600)
	r.must(lease, err)
	rejects(etcd.settings(), codes.FailedPrecondition, "not empty")
	r.must(s.Revoke(r.ctx, lease.ID))
	r.must(s.Put(r.ctx, "own", "value"))
	rejects(etcd.settings(), codes.FailedPrecondition, "not empty")

	r.enableAuth(etcd.Client)
	for _, login := range [][2]string{{"", ""}, {"app", "first"}, {"root", "wrong"}, {"nobody", "wrong"}} {
		source := etcd.settings()
		source.Login, source.Password = login[0], login[1]
		rejects(source, codes.FailedPrecondition, "role root")
	}

	_, err = s.admin.Promote(r.ctx, &adminpb.PromoteRequest{Force: true})
	r.wantError(err, codes.FailedPrecondition, "not a follower")
	_, err = s.admin.StopFollowing(r.ctx, &adminpb.StopFollowingRequest{})
	r.wantError(err, codes.FailedPrecondition, "not a follower")
	if put, err := s.Put(r.ctx, "own", "value"); err != nil || put.Header.Revision != 3 {
		t.Errorf("the second put: %v, %v", put, err)
	}
}

func TestStopResumeAndReload(t *testing.T) {
	r := newRig(t)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	source := etcd.settings()
	source.Login, source.Password = "root", "unused"
	stop := func() {
		r.awaitCopy(etcd.Client, s.Client)
		r.must(s.admin.StopFollowing(r.ctx, &adminpb.StopFollowingRequest{}))
		s.awaitPhase(phaseStopped)
	}
	s.follow(source)
	r.write(etcd.Client, 1, 30)
	stop()
	r.wantWritable(s.Client, false)
	if kept := follow.RecordOf(s.cluster.Nodes[0].Inside().Core().Follow.State()).Source; kept.Login+kept.Password != "" {
		t.Error("the credentials outlast the stop")
	}
	r.wantError(s.start(r.etcd(processes.Options{}).settings()), codes.FailedPrecondition, "is a copy of cluster")

	r.write(etcd.Client, 2, 30)
	s.follow(source)
	stop()
	const reloading = "the source has compacted past this follower; loading a snapshot again"
	if n := s.logs.FilterMessage(reloading).Len(); n != 0 {
		t.Errorf("%d loads without a compaction", n)
	}

	r.must(etcd.Compact(r.ctx, r.write(etcd.Client, 3, 60)))
	r.write(etcd.Client, 4, 10)
	r.must(nil, s.start(source))
	r.awaitCopy(etcd.Client, s.Client)
	if s.logs.FilterMessage(reloading).Len() == 0 {
		t.Error("the load was not logged")
	}
	s.promote()
}

func TestARestoredSourceHaltsTheFollower(t *testing.T) {
	for name, afterRestore := range map[string]func(rig, realEtcd){
		"behind": func(rig, realEtcd) {},
		// The number of keys and the first keys match at the copy's revision.
		"ahead again": func(r rig, etcd realEtcd) {
			for range 10 {
				r.must(etcd.Put(r.ctx, "z", "after the restore"))
			}
		},
		"replaced": nil,
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			etcd, s := r.etcd(processes.Options{}), r.hawser(1, nil)
			m, backup := etcd.cluster.Members[0], filepath.Join(t.TempDir(), "backup")
			data := filepath.Join(etcd.dir, m.Name)
			restart := func(between func() error) {
				m.Kill()
				r.must(nil, errors.Join(between(), m.Start(), etcd.cluster.Await(r.ctx, m)))
			}
			r.write(etcd.Client, 1, 40)
			r.must(etcd.Put(r.ctx, "z", ""))
			restart(func() error { return os.CopyFS(backup, os.DirFS(data)) })
			s.follow(etcd.settings())
			for range 5 {
				r.must(etcd.Put(r.ctx, "z", "before the restore"))
			}
			r.awaitCopy(etcd.Client, s.Client)
			before, err := r.contents(s.Client)
			r.must(before, err)

			if afterRestore == nil {
				m.Flags = []string{"--initial-cluster-token", "another"}
				restart(m.Wipe)
			} else {
				s.cluster.Nodes[0].Kill()
				restart(func() error { return errors.Join(m.Wipe(), os.Rename(backup, data), os.Chmod(data, 0o700)) })
				afterRestore(r, etcd)
				s.cluster.Nodes[0].Restart()
			}
			st := s.awaitPhase(phaseHalted)
			if !strings.Contains(st.Error, "restored or replaced") {
				t.Errorf("the reason is %q", st.Error)
			}
			r.await("the unchanged copy", func() bool {
				after, _ := r.contents(s.Client)
				return fmt.Sprint(after) == fmt.Sprint(before)
			})
			_, err = s.admin.Promote(r.ctx, &adminpb.PromoteRequest{})
			r.wantError(err, codes.FailedPrecondition, "--force")
			r.wantError(s.force(), codes.FailedPrecondition, "hawser follow stop")
			s.stop()
			r.must(nil, s.force())
		})
	}
}

func TestFollowingOutlastsTheLossOfNodes(t *testing.T) {
	onlyInLongRuns(t)
	r := newRig(t)
	etcd, s := r.etcd(processes.Options{Members: 3}), r.hawser(3, nil)
	w := r.keepWriting(etcd.Client)
	s.follow(etcd.settings())
	for _, m := range etcd.cluster.Members {
		m.Kill()
		w.awaitFollowed(s)
		r.must(nil, errors.Join(m.Start(), etcd.cluster.Await(r.ctx, m)))

		leader := s.leader()
		leader.Kill()
		w.awaitFollowed(s)
		leader.Restart()
	}
	p := s.promote()
	w.stop()
	if want, got := r.history(etcd.Client, 1, p.Revision), r.history(s.Client, 1, p.Revision); !slices.Equal(want, got) {
		t.Errorf("the source has %d events, and the follower %d or others", len(want), len(got))
	}
}
