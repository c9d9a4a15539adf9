// Package follow tests following another cluster.
package follow

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"os/exec"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// etcdMember is a one-member etcd. Unlike etcdtools.StartEtcd, it can restart while it is unhealthy.
type etcdMember struct {
	pb.KVClient
	pb.LeaseClient
	pb.MaintenanceClient
	pb.AuthClient
	t                         *testing.T
	ctx                       context.Context
	binary, dir, client, peer string
	process                   *child.Process
}

// startEtcd runs the binary that HAWSER_SOURCE_ETCD names, or else the reference version.
func startEtcd(t *testing.T) *etcdMember {
	e := &etcdMember{t: t, binary: os.Getenv("HAWSER_SOURCE_ETCD"), dir: t.TempDir(), client: ports.Loopback(t), peer: ports.Loopback(t)}
	if e.binary == "" {
		e.binary = etcdtools.Server.Path(t)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	e.ctx = ctx
	e.start()
	t.Cleanup(e.kill)
	conn, err := grpc.NewClient("passthrough:///"+e.client,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	e.must(conn, err)
	t.Cleanup(func() { _ = conn.Close() })
	e.KVClient, e.LeaseClient, e.MaintenanceClient, e.AuthClient = pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewMaintenanceClient(conn), pb.NewAuthClient(conn)
	e.must(e.Put(ctx, &pb.PutRequest{Key: []byte("kept")}))
	return e
}

func (e *etcdMember) start() {
	client, peer := "http://"+e.client, "http://"+e.peer
	cmd := exec.Command(e.binary, "--data-dir", e.dir, "--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer,
		"--heartbeat-interval", "10", "--election-timeout", "100")
	cmd.Env = []string{}
	process, err := child.Supervise(cmd)
	e.must(process, err)
	e.process = process
}

func (e *etcdMember) kill() { e.process.Kill() }

func (e *etcdMember) must(_ any, err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

func (e *etcdMember) alarm(action pb.AlarmRequest_AlarmAction, kind pb.AlarmType, member uint64) {
	e.t.Helper()
	e.must(e.Alarm(e.ctx, &pb.AlarmRequest{Action: action, Alarm: kind, MemberID: member}))
}

func (e *etcdMember) await(what string, done func() bool) {
	e.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-e.ctx.Done():
			e.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// revision returns 0 if a linearizable read fails.
func (e *etcdMember) revision() int64 {
	resp, _ := e.Range(e.ctx, &pb.RangeRequest{Key: []byte("kept")})
	return resp.GetHeader().GetRevision()
}

// putLeased attaches a key to lease 1, which has a TTL of one second.
func (e *etcdMember) putLeased() {
	e.must(e.LeaseGrant(e.ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 1}))
	e.must(e.Put(e.ctx, &pb.PutRequest{Key: []byte("leased"), Lease: 1}))
}

func (e *etcdMember) wantFenced(when string) {
	e.t.Helper()
	key := []byte("kept")
	remove := &pb.DeleteRangeRequest{Key: key}
	errOf := func(_ any, err error) error { return err }
	for call, err := range map[string]error{
		"put":     errOf(e.Put(e.ctx, &pb.PutRequest{Key: key})),
		"delete":  errOf(e.DeleteRange(e.ctx, remove)),
		"txn":     errOf(e.Txn(e.ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: remove}}}})),
		"compact": errOf(e.Compact(e.ctx, &pb.CompactionRequest{Revision: 2})),
		"grant":   errOf(e.LeaseGrant(e.ctx, &pb.LeaseGrantRequest{TTL: 60})),
		"revoke":  errOf(e.LeaseRevoke(e.ctx, &pb.LeaseRevokeRequest{ID: 1})),
	} {
		if rpctypes.Error(err) != rpctypes.ErrCorrupt {
			e.t.Errorf("%s: %s returned %v, want ErrCorrupt", when, call, err)
		}
	}
}

func TestNoSpaceAlarmIsNoFence(t *testing.T) {
	t.Parallel()
	e := startEtcd(t)
	e.putLeased()
	e.alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE, 7)
	e.must(e.DeleteRange(e.ctx, &pb.DeleteRangeRequest{Key: []byte("kept")}))
	e.await("the delete and the expiry have taken a revision each", func() bool { return e.revision() == 5 })
}

func TestCorruptAlarmFencesEtcd(t *testing.T) {
	t.Parallel()
	e := startEtcd(t)
	e.putLeased()
	e.alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_CORRUPT, 7)
	final := e.revision()
	if final == 0 {
		t.Fatal("the alarm stops linearizable reads")
	}
	e.wantFenced("after the alarm")
	e.await("the lease is overdue", func() bool {
		lease, err := e.LeaseTimeToLive(e.ctx, &pb.LeaseTimeToLiveRequest{ID: 1})
		return err == nil && lease.TTL < 0
	})
	e.alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_CORRUPT, 8)
	e.wantFenced("after the release of another member ID")

	e.kill()
	e.start()
	e.await("etcd serves again", func() bool { return e.revision() != 0 })
	e.wantFenced("after a restart")
	if got := e.revision(); got != final {
		t.Errorf("the revision went from %d to %d behind the fence", final, got)
	}

	// The fence admits changes of users, and fails the health check.
	e.must(e.RoleAdd(e.ctx, &pb.AuthRoleAddRequest{Name: "late"}))
	request, err := http.NewRequestWithContext(e.ctx, http.MethodGet, "http://"+e.client+"/health", nil)
	e.must(request, err)
	health, err := http.DefaultClient.Do(request)
	e.must(health, err)
	defer health.Body.Close()
	if health.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("/health returned %s behind the fence", health.Status)
	}

	e.alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_CORRUPT, 7)
	e.must(e.Put(e.ctx, &pb.PutRequest{Key: []byte("kept")}))
}

// Older versions keep only the effect of the last change of any alarm.
func TestNoSpaceAlarmBesideTheFence(t *testing.T) {
	t.Parallel()
	e := startEtcd(t)
	st, err := e.Status(e.ctx, &pb.StatusRequest{})
	e.must(st, err)
	e.alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_CORRUPT, 7)
	e.alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE, 9)
	e.alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE, 9)
	_, err = e.Put(e.ctx, &pb.PutRequest{Key: []byte("kept")})
	if lifted, old := err == nil, cmp.Less(st.Version, "3.6"); lifted != old {
		t.Errorf("etcd %s: a put after NOSPACE came and went returned %v", st.Version, err)
	}
}
