package integration

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// volume is a disk of a size that a test sets, which holds so many bytes of data and the scratch files in a directory.
type volume struct {
	vfs.FS
	size, data atomic.Uint64
	scratchDir string
}

func newVolume(size uint64) *volume {
	v := &volume{FS: vfs.Default}
	v.size.Store(size)
	return v
}

func (v *volume) GetDiskUsage(string) (vfs.DiskUsage, error) {
	size := v.size.Load()
	return vfs.DiskUsage{TotalBytes: size, AvailBytes: size - min(v.data.Load()+v.scratchBytes(), size)}, nil
}

// scratchBytes sums the open files that had their names in scratchDir.
func (v *volume) scratchBytes() (sum uint64) {
	if v.scratchDir == "" {
		return 0
	}
	descriptors, _ := os.ReadDir("/proc/self/fd") // The test has checked that it exists.
	for _, d := range descriptors {
		path := "/proc/self/fd/" + d.Name()
		name, _ := os.Readlink(path) // A file may be closed meanwhile.
		if info, err := os.Stat(path); err == nil && strings.HasPrefix(name, v.scratchDir+"/scratch") {
			sum += uint64(info.Size())
		}
	}
	return sum
}

func TestAClusterWorksOnSmallVolumes(t *testing.T) {
	t.Parallel()
	disk := newVolume(200 * mib)
	disk.data.Store(20 * mib)
	c := testcluster.StartCluster(t, 3, testcluster.Options{FS: disk})
	n, ctx := c.Nodes[0], bounded(t)
	client := n.Client()
	must(t)(client.Put(ctx, "k", "v"))
	snapshot, err := client.Snapshot(ctx)
	must(t)(snapshot, err)
	must(t)(io.Copy(io.Discard, snapshot))
	must(t)(nil, snapshot.Close())

	awaitDiskProblem := func(want string) {
		t.Helper()
		var got string
		testcluster.Wait(t, func() string { return fmt.Sprintf("the problem %q, not %q", want, got) }, func() bool {
			st, err := adminpb.NewAdminClient(client.ActiveConnection()).ClusterStatus(bounded(t), &adminpb.ClusterStatusRequest{})
			got = ""
			for _, p := range st.GetProblems() {
				if strings.HasPrefix(p.Kind, "disk-") {
					got = p.Message
				}
			}
			return err == nil && strings.Contains(got, want) && (got == "") == (want == "")
		})
	}
	awaitDiskProblem("")
	disk.data.Store(151 * mib)
	awaitDiskProblem("less than 50 MiB")
	testcluster.Wait(t, func() string { return "low disk space" }, n.Inside().Core().LowSpace)
	if _, err := client.Put(bounded(t), "k", "v"); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("a put with 49 MiB free: %v", err)
	}
	// The volume is enlarged while it is in use.
	disk.size.Store(10 << 30)
	disk.data.Store(10<<30 - 200*mib)
	awaitDiskProblem("less than 256 MiB")
}

func TestScratchFilesGiveWayToData(t *testing.T) {
	if _, err := os.Stat("/proc/self/fd"); err != nil {
		t.Skip(err)
	}
	// The reserve is 16 MiB, and each client that stops reading holds a file of 14 MiB.
	disk := newVolume(64 * mib)
	disk.scratchDir = testcluster.Dir(t)
	t.Setenv("TMPDIR", disk.scratchDir)
	options := withSmallResponseBudget()
	options.TuneServer = nil
	options.FS = disk
	n := startForTenants(t, options)
	tenant := n.addTenant("a", "/a/")
	// The values do not compress, because a snapshot's scratch files hold them as the engine does.
	value, random := make([]byte, mib), rand.NewChaCha8([32]byte{})
	for i := range 14 {
		must(t)(random.Read(value))
		must(t)(tenant.Put(t.Context(), fmt.Sprint("k", i), string(value)))
	}
	conn, ctx := narrowConn(t, n.Node), withToken(t, tenant)
	call := func(method string, request any) grpc.ClientStream {
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method, grpc.MaxCallRecvMsgSize(64*mib))
		must(t)(stream, err)
		must(t)(nil, stream.SendMsg(request))
		must(t)(stream.Header())
		return stream
	}
	squeeze := func(what string) {
		t.Helper()
		if held := disk.scratchBytes(); held < 13*mib {
			t.Fatalf("%s holds only %d bytes of scratch space", what, held)
		}
		disk.data.Store(44 * mib)
		testcluster.Wait(t, func() string { return what + " to give way" }, func() bool {
			must(t)(tenant.Put(t.Context(), "p", "v"))
			return disk.scratchBytes() < 4<<10 // The sizes of a snapshot's rows stay until its call ends.
		})
		must(t)(tenant.Put(t.Context(), "p", "v"))
		disk.data.Store(0)
	}

	list := call(pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	squeeze("a list")
	awaitNoScratchFiles(t, n.Node)
	if err := list.RecvMsg(new(pb.RangeResponse)); err == nil {
		t.Error("a list whose file was discarded has succeeded")
	}

	snapshot := call(pb.Maintenance_Snapshot_FullMethodName, &pb.SnapshotRequest{})
	squeeze("a snapshot")
	var err error
	for err == nil {
		err = snapshot.RecvMsg(new(pb.SnapshotResponse))
	}
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a snapshot whose file was discarded ends with %v", err)
	}
	awaitNoScratchFiles(t, n.Node)
	wantServed(t, tenant, 14)
}
