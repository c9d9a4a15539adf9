package follow

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// siteOn starts one node on a disk.
func (r rig) siteOn(disk vfs.FS) *site {
	s := &site{rig: r, cluster: testcluster.StartCluster(r, 1, testcluster.Options{FS: disk, Tune: func(c *node.CoreConfig) {
		c.Follow.Load.SortBytes, c.Follow.Load.BatchBytes = 16<<10, 2<<10
	}})}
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
