package follow

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func (a *arrival) force() (*adminpb.FollowStatus, error) {
	return a.admin.PromoteMove(a.ctx, &adminpb.MoveRequest{Name: "a", Promote: &adminpb.PromoteRequest{Force: true}})
}

func (a *arrival) wantProblem(kind string) {
	a.Helper()
	a.await("the problem "+kind, func() bool {
		st, err := adminpb.NewAdminClient(a.root.ActiveConnection()).ClusterStatus(a.ctx, &adminpb.ClusterStatusRequest{})
		return err == nil && slices.ContainsFunc(st.Problems, func(p *adminpb.Problem) bool { return p.Kind == kind })
	})
}

func (a *arrival) wantAbandonRefused() {
	a.Helper()
	_, err := a.admin.StopMove(a.ctx, tenantA)
	a.wantRisk(err, risk.Discard, "the only copy")
}

// metricsOf returns the page of a server of the test.
func (r rig) metricsOf(base string) string {
	req, err := http.NewRequestWithContext(r.ctx, http.MethodGet, base+"/metrics", nil)
	r.must(req, err)
	resp, err := http.DefaultClient.Do(req)
	r.must(resp, err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	r.must(page, err)
	return string(page)
}

func TestMoveInKeepsTheOnlyCopyOfAnEmptiedSource(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(nil, a.start(etcd.settings(), true))
	r.must(a.user.Put(r.ctx, "precious", "1"))
	put, err := a.user.Put(r.ctx, "precious", "2")
	r.must(put, err)
	a.awaitRevision(put.Header.Revision)
	_, err = a.force()
	r.wantError(err, codes.FailedPrecondition, "still answers")

	m := etcd.cluster.Members[0]
	m.Kill()
	r.must(nil, errors.Join(m.Wipe(), m.Start(), etcd.cluster.Await(r.ctx, m)))
	r.await("a halt", func() bool {
		if got, err := pb.NewKVClient(a.user.ActiveConnection()).Range(r.ctx, &pb.RangeRequest{Key: []byte("precious")}); err == nil {
			t.Fatalf("a client has read %v from the empty etcd", got)
		}
		st, err := a.admin.GetMoveStatus(r.ctx, tenantA)
		return err == nil && st.Phase == phaseHalted && strings.Contains(st.Error, "promote --force")
	})
	a.wantProblem("move-halted")
	if page := r.metricsOf("http://" + a.root.Endpoints()[0]); !strings.Contains(page, `hawser_tenant_move_failing{tenant="1"} 1`) || strings.Contains(page, `tenant="a"`) {
		t.Error("the metrics lack the failing move, or have its tenant's name")
	}
	a.wantAbandonRefused()

	// Other clients take the empty etcd past the copy's revision, and then compact it.
	revision := r.write(etcd.Client, 1, 20)
	r.must(nil, a.start(etcd.settings(), true))
	a.wantClosed()
	a.awaitError(phaseHalted, "restored or replaced")
	a.wantAbandonRefused()
	r.must(etcd.Compact(r.ctx, revision))
	r.wantRisk(a.start(etcd.settings(), true), risk.Discard, "restored or replaced")
	a.wantClosed()
	a.wantAbandonRefused()

	_, err = a.force()
	r.wantError(err, codes.FailedPrecondition, "stop the source first")
	m.Kill()
	st, err := a.force()
	r.must(st, err)
	got, err := a.user.Get(r.ctx, "", clientv3.WithPrefix())
	r.must(got, err)
	if got.Count != 1 || string(got.Kvs[0].Value) != "2" || got.Kvs[0].ModRevision != put.Header.Revision || got.Header.Revision <= bump.Least || got.Header.Revision > 2*bump.Least {
		t.Errorf("after %v the tenant has %v", st, got)
	}
	if got := r.nextOf(a.user.Watch(r.ctx, "precious", clientv3.WithRev(put.Header.Revision+1))); got.CompactRevision == 0 {
		t.Errorf("a watcher that may have seen lost writes got %v", got)
	}
	r.must(a.force())
	r.wantWritable(a.user, true)
}

// A member that lags can send such a snapshot. The revisions of Hawser may have gaps, so the watch does not show what is missing.
func TestMoveInSkipsNoChangeBetweenAnOldSnapshotAndItsWatch(t *testing.T) {
	r, h := longMove(t), new(hooks)
	source := r.hawser(1, nil)
	r.must(source.Put(r.ctx, "deleted", "before the old snapshot"))
	var old *load.Snapshot
	var downloads atomic.Int64
	h.exchange = func(current *load.Snapshot) (*load.Snapshot, error) {
		switch downloads.Add(1) {
		case 1:
			old = current
			_, deleteErr := source.Delete(r.ctx, "deleted")
			_, putErr := source.Put(r.ctx, "watched", "")
			return nil, cmp.Or(deleteErr, putErr, errors.New("the download is interrupted"))
		case 2:
			return old, current.Close()
		}
		return current, nil
	}
	a := r.arrival(1, h)
	r.must(nil, a.start(source.settings(), false))
	a.awaitRevision(4)
	got, err := a.root.Get(r.ctx, "a/deleted")
	if r.must(got, err); got.Count != 0 {
		t.Fatalf("after %d downloads, the copy has the deleted key: %v", downloads.Load(), got.Kvs)
	}
	a.wantMoved(source.Client, a.promote())
}

func TestMoveInFromADeadSource(t *testing.T) {
	for _, end := range []string{"force", "discard"} {
		t.Run(end, func(t *testing.T) {
			r := longMove(t)
			etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
			r.must(nil, a.start(etcd.settings(), true))
			a.awaitRevision(r.write(a.user, 1, 30))
			want, err := etcd.Get(r.ctx, "", clientv3.WithPrefix())
			r.must(want, err)
			etcd.cluster.Members[0].Kill()
			a.wantProblem("move-failing")
			if a.wantAbandonRefused(); end == "discard" {
				r.must(a.admin.StopMove(r.ctx, &adminpb.MoveRequest{Name: "a", Discard: true}))
				return
			}
			// These stand for the parts of a revision that follow the checkpoint.
			r.must(a.root.Put(r.ctx, "a/part", ""))
			r.must(a.root.Delete(r.ctx, "a/"+string(want.Kvs[0].Key)))
			r.must(a.force())
			got, err := a.user.Get(r.ctx, "", clientv3.WithPrefix())
			r.must(got, err)
			r.wantAnswers("a forced promotion", []string{describeKeys(got.Kvs...)}, []string{describeKeys(want.Kvs...)})
		})
	}
}

func TestAForcedMoveRefusesToKeepPartsOfRevisions(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(r.write(a.user, 1, 30))
	etcd.cluster.Members[0].Kill()
	a.wantProblem("move-failing")
	part, err := a.root.Put(r.ctx, "a/part", "")
	r.must(part, err)
	r.must(adminpb.NewTenantHistoryClient(a.root.ActiveConnection()).CompactTenants(r.ctx, &adminpb.CompactTenantsRequest{Name: "a"}))
	r.await("the removal of the history", func() bool {
		return a.cluster.Nodes[0].Inside().Core().MVCC.Floor([]byte("a/"), []byte("a0")) >= part.Header.Revision
	})

	_, err = a.force()
	a.wantRisk(err, risk.KeepNewest, "parts of later revisions")
	if st, err := a.admin.GetMoveStatus(r.ctx, tenantA); err != nil || st.Phase == phaseHalted {
		t.Fatalf("after the refusal: %v, %v", st, err)
	}
	r.must(a.admin.PromoteMove(r.ctx, &adminpb.MoveRequest{Name: "a", Promote: &adminpb.PromoteRequest{Force: true, KeepNewest: true}}))
	r.must(a.user.Put(r.ctx, "own", ""))
}

func TestNoTenantTakesASharedCluster(t *testing.T) {
	r := longMove(t)
	source, a := r.arrival(1, nil), r.arrival(1, nil)
	asRoot := &adminpb.FollowSource{Endpoints: source.root.Endpoints(), Login: "root", Password: "secret"}
	r.must(source.user.Put(r.ctx, "secret", ""))
	r.wantError(a.start(asRoot, true), codes.FailedPrecondition, "the source has tenants")
	r.wantError(a.importFrom(source.root, "a"), codes.FailedPrecondition, "could all read")

	// A source that gets its first tenant during the move.
	later := r.hawser(1, nil)
	r.await("the first cut", func() bool { return later.cluster.Nodes[0].Inside().Core().Version.Known() })
	later.enableUsers()
	asRoot.Endpoints = later.settings().Endpoints
	r.must(nil, a.start(asRoot, true))
	a.awaitRevision(0)
	r.must(adminpb.NewTenantsClient(later.ActiveConnection()).CreateTenant(r.ctx, &adminpb.CreateTenantRequest{Name: "b", Prefix: []byte("b/")}))
	a.awaitError(phaseHalted, "the source has tenants")
	a.wantClosed()
}

func TestAMoveThatCopiesNothingNoticesTenantsAtItsSource(t *testing.T) {
	for _, phase := range []string{"halted", "loading"} {
		t.Run(phase, func(t *testing.T) {
			r, h := longMove(t), new(hooks)
			source, a := r.hawser(1, nil), r.arrival(1, h)
			r.await("the first cut", func() bool { return source.cluster.Nodes[0].Inside().Core().Version.Known() })
			source.enableUsers()
			r.must(source.Put(r.ctx, "large", strings.Repeat("v", 2000)))
			r.must(adminpb.NewQuotasClient(a.root.ActiveConnection()).SetQuota(r.ctx, &adminpb.SetQuotaRequest{Prefix: []byte("a/"), Bytes: new(int64(1000))}))
			if phase == "loading" {
				h.freeze(beforeSnapshot)
			}
			r.must(nil, a.start(&adminpb.FollowSource{Endpoints: source.settings().Endpoints, Login: "root", Password: "secret"}, true))
			if phase == "halted" {
				a.awaitError(phaseHalted, "requests are still forwarded")
			}
			r.wantWritable(a.user, true)
			r.must(adminpb.NewTenantsClient(source.ActiveConnection()).CreateTenant(r.ctx, &adminpb.CreateTenantRequest{Name: "b", Prefix: []byte("b/")}))
			a.awaitError(phaseHalted, "the source has tenants")
			a.wantClosed()
		})
	}
}

func TestAMoveNeverReachesTheKeysOfANewTenantAtItsSource(t *testing.T) {
	r, h := newRig(t), new(hooks)
	source, a := r.hawser(1, nil), r.arrival(1, h)
	r.await("the first cut", func() bool { return source.cluster.Nodes[0].Inside().Core().Version.Known() })
	source.enableUsers()
	r.must(nil, a.start(&adminpb.FollowSource{Endpoints: source.settings().Endpoints, Login: "root", Password: "secret"}, true))
	a.awaitRevision(0)
	watcher := r.watching(a.user, "b/", clientv3.WithPrefix())
	thaw := make(chan struct{})
	h.always(beforeAuthSnapshot, func(t *background.Task) error { // The move's own look for tenants is late.
		select {
		case <-thaw:
		case <-t.Context().Done():
		}
		return nil
	})

	r.must(adminpb.NewTenantsClient(source.ActiveConnection()).CreateTenant(r.ctx, &adminpb.CreateTenantRequest{Name: "b", Prefix: []byte("b/")}))
	r.must(source.Put(r.ctx, "b/secret", "v"))
	kv := pb.NewKVClient(a.user.ActiveConnection())
	for _, serializable := range []bool{false, true} {
		if got, err := kv.Range(r.ctx, &pb.RangeRequest{Key: []byte("b/secret"), Serializable: serializable}); err == nil {
			t.Errorf("the moving tenant has read %v", got.Kvs)
		}
	}
	if got, err := kv.DeleteRange(r.ctx, &pb.DeleteRangeRequest{Key: []byte("b/secret")}); err == nil {
		t.Errorf("the moving tenant has deleted %d keys", got.Deleted)
	}
	close(thaw)
	a.awaitError(phaseHalted, "the source has tenants")
	select {
	case resp := <-watcher:
		if len(resp.Events) > 0 {
			t.Errorf("the moving tenant has watched %v", resp.Events)
		}
	default:
	}
	if got, err := a.root.Get(r.ctx, "a/b/secret"); err != nil || got.Count != 0 {
		t.Errorf("the copy has %v, %v", got, err)
	}
}

func TestAHaltedMoveNoticesThatItsSourceIsEmptied(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(etcd.Put(r.ctx, "large", strings.Repeat("v", 2000)))
	r.must(adminpb.NewQuotasClient(a.root.ActiveConnection()).SetQuota(r.ctx, &adminpb.SetQuotaRequest{Prefix: []byte("a/"), Bytes: new(int64(1000))}))
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitError(phaseHalted, "requests are still forwarded")
	revision := r.write(a.user, 1, 10)
	r.await("the source's revision in the status", func() bool {
		st, err := a.admin.GetMoveStatus(r.ctx, tenantA)
		return err == nil && st.SourceRevision >= revision
	})

	m := etcd.cluster.Members[0]
	m.Kill()
	r.must(nil, errors.Join(m.Wipe(), m.Start(), etcd.cluster.Await(r.ctx, m)))
	a.awaitError(phaseHalted, "restored or replaced")
	if st, err := a.admin.GetMoveStatus(r.ctx, tenantA); err != nil || st.Forward {
		t.Errorf("the status claims forwarding: %v, %v", st, err)
	}
	r.wantError(a.start(etcd.settings(), true), codes.FailedPrecondition, "clients may have seen")
	r.write(etcd.Client, 2, 40)
	a.wantClosed()
}

// wantRestoreAhead restores a backup with the guide's bump. The tenant b must continue above all revisions that it has seen.
func (a *arrival) wantRestoreAhead(point *archive.Point, b *clientv3.Client) {
	lost, err := b.Put(a.ctx, "k", "lost")
	a.must(lost, err)
	cfg := node.RestoreConfig{Config: config.Config{DataDir: a.TempDir()}}
	cfg.BumpRevision = 1e9
	a.must(testcluster.RestoreBackup(a.ctx, point, cfg))
	restored := testcluster.Start(a, testcluster.Options{Configure: func(c *config.Config) { c.DataDir = cfg.DataDir }})
	b = a.as("b", restored.Inside().ClientAddr())
	got, err := b.Get(a.ctx, "k")
	a.must(got, err)
	if got.Count != 1 || string(got.Kvs[0].Value) != "saved" || got.Header.Revision <= lost.Header.Revision {
		a.Errorf("after revision %d, the restored neighbour reads %v", lost.Header.Revision, got)
	}
	if got := a.nextOf(b.Watch(a.ctx, "k", clientv3.WithRev(lost.Header.Revision+1))); got.CompactRevision == 0 {
		a.Errorf("a watcher that has seen a lost write got %v", got)
	}
}

func TestMoveInLeavesTheBumpOfARestore(t *testing.T) {
	r := longMove(t)
	source, a := r.hawser(1, nil), r.arrival(1, nil)
	jump := func(by int64) {
		r.must(source.admin.Fence(r.ctx, &adminpb.FenceRequest{}))
		r.must(source.admin.Promote(r.ctx, &adminpb.PromoteRequest{Force: true, BumpRevision: by}))
	}
	wantBelow := func(revision int64) {
		t.Helper()
		if got, err := a.root.Get(r.ctx, "k"); err != nil || got.Header.Revision >= revision {
			t.Errorf("the cluster is at %v, %v; want less than %d", got, err, revision)
		}
	}
	neighbour := a.addTenant("b")
	r.must(neighbour.Put(r.ctx, "k", "saved"))
	point := r.backUp(a.root)
	r.must(nil, a.start(source.settings(), false))
	a.awaitRevision(r.write(source.Client, 1, 10))
	wantBelow(1e5)
	jump(1e6)
	a.awaitRevision(r.write(source.Client, 2, 10))
	wantBelow(2e6)
	jump(1e9)
	a.awaitError(phaseHalted, "has jumped")
	wantBelow(2e6)
	a.wantRestoreAhead(point, neighbour)
	resp, err := a.admin.CheckMove(r.ctx, &adminpb.MoveRequest{Name: "a", Start: &adminpb.StartFollowingRequest{Source: source.settings()}})
	if r.must(resp, err); !slices.ContainsFunc(resp.Findings, func(f *adminpb.FollowFinding) bool { return f.Id == "revision-jump" }) {
		t.Errorf("the findings are %v", resp.Findings)
	}
	r.wantRisk(a.start(source.settings(), false), risk.AllowRevisionJump, "--bump-revision")
	r.must(a.admin.StartMove(r.ctx, &adminpb.MoveRequest{Name: "a", Start: &adminpb.StartFollowingRequest{Source: source.settings(), AllowRevisionJump: true}}))
	a.wantMoved(source.Client, a.promote())
}

func TestCheckSeesALockBesideForwardedRenewals(t *testing.T) {
	r := newRig(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(0)
	lease, err := etcd.Grant(r.ctx, 600)
	r.must(lease, err)
	renewals, err := etcd.KeepAlive(r.ctx, lease.ID)
	r.must(<-renewals, err)

	checked := make(chan struct{})
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for {
			select {
			case <-checked:
				return
			default:
				_, _ = a.user.KeepAliveOnce(r.ctx, lease.ID) // The check must be right whatever these return.
			}
		}
	})
	resp, err := a.admin.CheckMove(r.ctx, tenantA)
	close(checked)
	renewing.Wait()
	r.must(resp, err)
	var ids []string
	for _, f := range resp.Findings {
		ids = append(ids, fmt.Sprint(f.Severity, " ", f.Id))
	}
	if all := strings.Join(ids, ","); strings.Contains(all, "no-direct-clients") || !strings.Contains(all, "WARNING direct-clients") && !strings.Contains(all, "WARNING clients-unknown") {
		t.Errorf("the findings are %v", resp.Findings)
	}
}

func TestMoveInReplacesADifferentCopyOnlyWithConsent(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(etcd.RoleAdd(r.ctx, "tenant:only-by-name"))
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(r.write(etcd.Client, 1, 10))
	r.must(a.root.Put(r.ctx, "a/stray", ""))
	a.beginPromotion()
	a.awaitError(phaseHalted, "--discard")
	r.must(a.admin.StartMove(r.ctx, &adminpb.MoveRequest{Name: "a", Discard: true, Start: &adminpb.StartFollowingRequest{Source: etcd.settings(), Forward: true}}))
	r.wantWritable(a.user, true)
	a.wantMoved(etcd.Client, a.promote())
}
