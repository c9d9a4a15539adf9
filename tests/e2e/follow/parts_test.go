package follow

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// siteOn starts one node on a disk.
func (r rig) siteOn(disk vfs.FS) *site { return r.siteWithSorts(disk, 16<<10) }

// siteWithSorts is siteOn with a limit for the memory of a load's sorts. Without scratch space, a revision must fit there.
func (r rig) siteWithSorts(disk vfs.FS, sortBytes int) *site {
	s := &site{rig: r, cluster: testcluster.StartCluster(r, 1, testcluster.Options{
		FS: disk, Configure: func(c *config.Config) { c.BcryptCost = 4 },
		Tune: func(c *node.CoreConfig) { c.Follow.Load.SortBytes, c.Follow.Load.BatchBytes = sortBytes, 2<<10 },
	})}
	s.use(s.cluster.Nodes[0].Client())
	return s
}

func TestASourceIsLoadedInPartsIfNoDiskHoldsItsSnapshot(t *testing.T) {
	for name, disks := range map[string][2]vfs.FS{"the source's": {testcluster.WithoutScratchSpace(), nil}, "the standby's": {nil, testcluster.WithoutScratchSpace()}} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			source, standby := r.siteOn(disks[0]), r.siteOn(disks[1])
			compacted := r.write(source.Client, 1, 200)
			r.must(source.Compact(r.ctx, compacted))
			r.write(source.Client, 2, 200)
			last, err := source.Put(r.ctx, "last", "")
			r.must(last, err)
			standby.follow(source.settings())
			r.awaitCopy(source.Client, standby.Client)
			if got, want := r.history(standby.Client, compacted, last.Header.Revision), r.history(source.Client, compacted, last.Header.Revision); !slices.Equal(got, want) {
				t.Errorf("the standby has the history %q, want %q", got, want)
			}
			if got, want := r.leases(standby.Client), r.leases(source.Client); !maps.Equal(got, want) {
				t.Errorf("the standby has the leases %v, want %v", got, want)
			}
			standby.promote()
		})
	}
}

// sharedOn starts one node on a disk, with the tenants "a", which may move out, and "b". It returns a client of each.
func (r rig) sharedOn(disk vfs.FS) (_ *arrival, neighbour *clientv3.Client) {
	s := r.siteOn(disk)
	r.await("the first cut", func() bool { return s.cluster.Nodes[0].Inside().Core().Version.Known() })
	s.enableUsers()
	a := &arrival{rig: r, cluster: s.cluster, root: s.Client}
	a.user, neighbour = a.addTenant("a"), a.addTenant("b")
	r.must(adminpb.NewTenantDeparturesClient(a.root.ActiveConnection()).AllowMove(r.ctx, &adminpb.AllowMoveRequest{Name: "a"}))
	return a, neighbour
}

func (a *arrival) asSource() *adminpb.FollowSource {
	return &adminpb.FollowSource{Endpoints: a.root.Endpoints(), Login: "a", Password: "secret"}
}

func TestATenantIsLoadedInPartsIfNoDiskHoldsItsSnapshot(t *testing.T) {
	for name, disks := range map[string][2]vfs.FS{"the source's": {testcluster.WithoutScratchSpace(), nil}, "the standby's": {nil, testcluster.WithoutScratchSpace()}} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			source, neighbour := r.sharedOn(disks[0])
			standby := r.siteOn(disks[1])
			compacted := r.write(source.user, 1, 200)
			r.must(source.user.Compact(r.ctx, compacted))
			r.write(neighbour, 3, 20)
			r.write(source.user, 2, 200)
			r.must(pb.NewLeaseClient(source.user.ActiveConnection()).LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: -7, TTL: 600}))
			last, err := source.user.Put(r.ctx, "last", "", clientv3.WithLease(-7))
			r.must(last, err)
			standby.followTenant(source.asSource())
			r.awaitCopy(source.user, standby.Client)
			if got, want := r.history(standby.Client, compacted, last.Header.Revision), r.history(source.user, compacted, last.Header.Revision); !slices.Equal(got, want) {
				t.Errorf("the standby has the history %q, want %q", got, want)
			}
			if got, want := r.leases(standby.Client), r.leases(source.user); !maps.Equal(got, want) {
				t.Errorf("the standby has the leases %v, want %v", got, want)
			}
			standby.promote()
		})
	}
}

func TestALoadInPartsKeepsWhatATenantHasImported(t *testing.T) {
	r := newRig(t)
	etcd := r.etcd(processes.Options{})
	source, _ := r.sharedOn(nil)
	standby := r.siteWithSorts(testcluster.WithoutScratchSpace(), 1<<20)
	last := r.fillQueue(etcd.Client)
	r.must(nil, source.importFrom(etcd.Client, "a"))
	standby.followTenant(source.asSource())
	standby.promote()
	r.wantAnswers("a load in parts", r.numbers(standby.Client, last, last), r.numbers(etcd.Client, last, last))
	r.wantContinued(etcd.Client, standby.Client, last)
}

func TestAStandbyThatCannotHoldTheSnapshotOfEtcdSaysSoBeforeItWrites(t *testing.T) {
	r := newRig(t)
	etcd, standby := r.etcd(processes.Options{}), r.siteOn(testcluster.WithoutScratchSpace())
	r.write(etcd.Client, 1, 20)
	r.must(nil, standby.start(etcd.settings()))
	st := standby.awaitStatus("an error", func(st *adminpb.FollowStatus) bool { return st.Error != "" })
	if !strings.Contains(st.Error, "store the source's snapshot: not enough free disk space") || st.Revision != 1 {
		t.Errorf("the status is %v", st)
	}
}

// nearlyFull has 2 MiB beside its reserve.
type nearlyFull struct{ vfs.FS }

func (nearlyFull) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 4 << 20, AvailBytes: diskspace.ReserveOf(4<<20) + 2<<20}, nil
}

func TestAStandbyThatLacksTheSpaceSaysSoBeforeItWrites(t *testing.T) {
	r := newRig(t)
	source, standby := r.siteOn(nil), r.siteOn(nearlyFull{vfs.Default})
	for i := range 8 {
		r.must(source.Put(r.ctx, fmt.Sprint(i), string(testcluster.Incompressible(1<<20))))
	}
	r.must(nil, standby.start(source.settings()))
	st := standby.awaitStatus("an error", func(st *adminpb.FollowStatus) bool { return st.Error != "" })
	if !strings.Contains(st.Error, "this cluster lacks the disk space") || st.Revision != 1 {
		t.Errorf("the status is %v", st)
	}
}
