package follow

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

func longMove(t *testing.T) rig {
	if testing.Short() {
		t.Skip("it waits for elections or back-offs")
	}
	return newRig(t)
}

func TestMoveInFailsNoRequest(t *testing.T) {
	r, h := newRig(t), new(hooks)
	etcd, a := r.etcd(processes.Options{}), r.arrival(3, h)
	before := r.write(etcd.Client, 1, 60)
	// Clients come before the load, whose events they must not see.
	var arrived background.Signal
	h.at(beforeSnapshot, func(t *background.Task) error { t.Wait(&arrived, background.Forever); return nil })
	r.must(nil, a.start(etcd.settings(), true))
	other := a.as("a", a.cluster.Nodes[1].Inside().ClientAddr())
	oneKey, noKeys := r.watching(a.user, "counter", clientv3.WithPrevKV()), r.watching(a.user, "none/", clientv3.WithPrefix())
	cache := r.watching(a.user, "k/", clientv3.WithPrefix())
	n := r.count(a.user, other)

	// The holder of a lock has not moved. The waiters' keys sort against their order.
	granted := make(chan error)
	var order []int64
	for i, c := range []*clientv3.Client{etcd.Client, a.user, other} {
		lease := int64(1<<60 - i)
		r.must(pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: lease, TTL: 600}))
		r.must(c.KeepAliveOnce(r.ctx, clientv3.LeaseID(lease)))
		order = append(order, lease)
		go func() {
			_, err := lockpb.NewLockClient(c.ActiveConnection()).Lock(r.ctx, &lockpb.LockRequest{Name: []byte("lock"), Lease: lease})
			if first, _ := c.Get(r.ctx, "lock/", clientv3.WithFirstCreate()...); err == nil && (first == nil || first.Kvs[0].Lease != lease) {
				err = errors.New("the lock was granted out of turn")
			}
			select {
			case granted <- err:
			case <-r.ctx.Done():
			}
		}()
		r.await("the lock's key", func() bool {
			l, err := a.user.TimeToLive(r.ctx, clientv3.LeaseID(lease), clientv3.WithAttachedKeys())
			return err == nil && len(l.Keys) == 1
		})
	}
	arrived.Notify()
	a.awaitRevision(0)
	r.write(etcd.Client, 2, 30)
	r.write(a.user, 3, 30)

	h.at(afterFence, func(*background.Task) error { return errors.New("the first attempt fails") })
	a.beginPromotion()
	a.wantOutcome(adminpb.FollowPromotion_STEP_FAILED)
	n.awaitMore()
	p := a.promote()
	n.awaitMore()
	n.stop()
	a.wantMoved(etcd.Client, p)

	n.wantAll(oneKey)
	n.wantAll(r.watching(a.as("a", a.cluster.Nodes[2].Inside().ClientAddr()), "counter", clientv3.WithPrevKV(), clientv3.WithRev(before)))
	r.must(a.user.Put(r.ctx, "none/first", ""))
	if got := r.nextEvents(noKeys); len(got) != 1 {
		t.Errorf("the watcher of an empty range got %v", got)
	}
	put, err := a.user.Put(r.ctx, "k/own", "")
	r.must(put, err)
	var cached []string
	for revision := int64(0); revision < put.Header.Revision; {
		for _, e := range r.nextEvents(cache) {
			if revision = e.Kv.ModRevision; revision <= p.Revision {
				cached = append(cached, fmt.Sprint(e.Type, describeKeys(e.Kv)))
			}
		}
	}
	var written []string
	for all := etcd.Watch(r.ctx, "k/", clientv3.WithPrefix(), clientv3.WithRev(before+1)); len(written) < len(cached); {
		for _, e := range r.nextEvents(all) {
			written = append(written, fmt.Sprint(e.Type, describeKeys(e.Kv)))
		}
	}
	if len(cached) == 0 || !slices.Equal(cached, written) {
		t.Errorf("the watcher of a range got %q, want %q", cached, written)
	}
	if page, err := a.user.Get(r.ctx, "counter", clientv3.WithRev(p.Revision)); err != nil || page.Count != 1 {
		t.Errorf("a read at the source's last revision returned %v, %v", page, err)
	}
	for _, lease := range order {
		r.must(nil, deadline.Receive(t, granted))
		r.must(a.user.KeepAliveOnce(r.ctx, clientv3.LeaseID(lease)))
		r.must(a.user.Revoke(r.ctx, clientv3.LeaseID(lease)))
	}
}

func TestMoveInAnswersAsTheSource(t *testing.T) {
	r := newRig(t)
	etcd, a := r.etcd(processes.Options{Flags: []string{"--bcrypt-cost", "4"}}), r.arrival(1, nil)
	early, settings, address := r.write(etcd.Client, 1, 20), etcd.settings(), a.user.Endpoints()[0]
	r.enableUsers(etcd.Client)
	source := a.as("root", settings.Endpoints[0])
	settings.Login, settings.Password = "mover", "the move's password"
	r.must(source.UserAdd(r.ctx, settings.Login, settings.Password))
	r.must(source.UserGrantRole(r.ctx, settings.Login, "root"))
	r.must(nil, a.start(settings, true))
	a.awaitRevision(r.write(a.user, 2, 20))
	put, err := a.user.Put(r.ctx, "last", "")
	r.must(put, err)
	last := put.Header.Revision

	r.must(a.user.Compact(r.ctx, early))
	idle := r.watching(a.user, "idle", clientv3.WithRev(last))
	compacted := r.watching(a.user, "k", clientv3.WithRev(early-1))
	if got := r.nextOf(compacted); got.CompactRevision != early {
		t.Errorf("a watch below the compaction got %v", got)
	}
	// As in etcd, a stream gets no progress until its client has cancelled a compacted watcher.
	if got, open := deadline.ReceiveOK(t, compacted); open {
		t.Fatalf("a compacted watcher got %v", got)
	}
	if got, want := r.history(a.user, early, last), r.history(source, early, last); !slices.Equal(got, want) {
		t.Errorf("the history is %q, want %q", got, want)
	}
	r.must(nil, a.user.RequestProgress(r.ctx))
	if got := r.nextOf(idle); !got.IsProgressNotify() || got.Header.Revision != last {
		t.Errorf("the progress is %v, want revision %d", got, last)
	}
	r.must(a.user.MemberList(r.ctx))
	r.must(a.user.AlarmList(r.ctx))
	if st, err := a.user.Status(r.ctx, address); err != nil || st.Header.Revision != last || st.Header.ClusterId != put.Header.ClusterId {
		t.Errorf("the status is %v, %v, after %v", st, err, put)
	}
	stream, err := pb.NewKVClient(a.user.ActiveConnection()).RangeStream(r.ctx, &pb.RangeRequest{Key: []byte("last")})
	r.must(stream, err)
	if chunk, err := stream.Recv(); err != nil || chunk.RangeResponse.Kvs[0].ModRevision != last {
		t.Errorf("a stream of keys began with %v, %v", chunk, err)
	}

	reader := a.as("reader", address)
	lease, err := a.user.Grant(r.ctx, 600)
	r.must(lease, err)
	r.must(reader.Txn(r.ctx).Then(clientv3.OpGet("last")).Commit())
	r.must(reader.TimeToLive(r.ctx, lease.ID))
	denied := func(_ any, err error) {
		if t.Helper(); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("a read-only user got %v", err)
		}
	}
	denied(reader.Put(r.ctx, "last", ""))
	denied(reader.Txn(r.ctx).Then(clientv3.OpGet("last")).Else(clientv3.OpDelete("last")).Commit())
	denied(reader.Compact(r.ctx, last))
	denied(reader.Grant(r.ctx, 600))
	denied(reader.KeepAliveOnce(r.ctx, lease.ID))
	denied(reader.Revoke(r.ctx, lease.ID))
	_, err = adminpb.NewTenantMovesClient(a.user.ActiveConnection()).PromoteMove(r.ctx, tenantA)
	r.wantError(err, codes.PermissionDenied, "")

	snapshot, err := a.root.SnapshotWithVersion(r.ctx)
	r.must(snapshot, err)
	if saved, err := io.ReadAll(snapshot.Snapshot); err != nil || bytes.Contains(saved, []byte(settings.Password)) {
		t.Errorf("a snapshot has failed, or has the source's password: %v", err)
	}

	// The gateway's stream continues.
	login, err := a.user.Authenticate(r.ctx, "a", "secret")
	r.must(login, err)
	req, err := http.NewRequestWithContext(r.ctx, http.MethodPost, "http://"+address+"/v3/watch", strings.NewReader(`{"create_request":{"key":"AA==","range_end":"AA=="}}`))
	r.must(req, err)
	req.Header.Set("Authorization", login.Token)
	resp, err := http.DefaultClient.Do(req)
	r.must(resp, err)
	defer resp.Body.Close()
	lines := bufio.NewReader(resp.Body)
	r.must(lines.ReadString('\n'))
	a.wantMoved(source, a.promote())
	for line := ""; !strings.Contains(line, "events"); {
		if line, err = lines.ReadString('\n'); err != nil || strings.Contains(line, "canceled") {
			t.Fatalf("the gateway's watch ended with %s, %v", line, err)
		}
	}
}

func TestMoveInSurvivesTheSequencersDeath(t *testing.T) {
	for _, point := range []string{beforeSnapshot, beforeRevision, beforeFence, afterDrain} {
		t.Run(point, func(t *testing.T) {
			r, h := longMove(t), new(hooks)
			etcd, a := r.etcd(processes.Options{}), r.arrival(3, h)
			leader, w := a.leader(), r.keepWriting(etcd.Client)
			if point != beforeSnapshot {
				r.must(nil, a.start(etcd.settings(), true))
				a.awaitRevision(50)
			}
			reached, promoting := h.freeze(point), point == beforeFence || point == afterDrain
			if point == beforeSnapshot {
				r.must(nil, a.start(etcd.settings(), true))
			} else if promoting {
				a.beginPromotion()
			}
			deadline.Receive(t, reached)
			loads := h.always(beforeSnapshot, func(*background.Task) error { return nil })
			leader.Kill()
			if !promoting {
				a.awaitRevision(w.acknowledged.Load() + 20)
				a.beginPromotion()
			}
			p := a.wantOutcome(adminpb.FollowPromotion_STEP_DONE)
			w.stop()
			if a.wantMoved(etcd.Client, p); (len(loads) > 0) != (point == beforeSnapshot) {
				t.Errorf("the next sequencer's node has loaded %d times", len(loads))
			}
		})
	}
}

func TestMoveInCanBeAbandonedAndRepeated(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(a.user.Put(r.ctx, "own", ""))
	r.wantError(a.start(etcd.settings(), true), codes.FailedPrecondition, "is not empty")
	r.must(a.user.Delete(r.ctx, "own"))
	_, err := a.admin.PromoteMove(r.ctx, tenantA)
	r.wantError(err, codes.FailedPrecondition, "follows no source")

	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(r.write(etcd.Client, 1, 40))
	a.cluster.Nodes[0].Kill()
	a.cluster.Nodes[0].Restart()
	a.use(a.cluster.Nodes[0])
	a.awaitRevision(r.write(a.user, 2, 10))
	_, err = adminpb.NewTenantsClient(a.root.ActiveConnection()).RemoveTenant(r.ctx, &adminpb.RemoveTenantRequest{Name: "a"})
	r.wantError(err, codes.FailedPrecondition, "follows a source")
	r.wantError(online.ImportTarget{Tenant: "a", Conn: a.root.ActiveConnection(), Timeout: time.Minute}.Abandon(r.ctx), codes.FailedPrecondition, "follows a source")

	watcher := r.watching(a.user, "idle")
	r.must(a.admin.StopMove(r.ctx, tenantA))
	if got := deadline.Receive(t, watcher); got.Err() == nil {
		t.Errorf("a watcher of an abandoned move got %v", got)
	}
	a.wantClosed()
	r.wantWritable(etcd.Client, true)

	// Nothing remains of the first source.
	second := r.etcd(processes.Options{Flags: []string{"--initial-cluster-token", "second"}})
	r.write(second.Client, 3, 5)
	r.must(nil, a.start(second.settings(), false))
	r.wantError(a.start(etcd.settings(), false), codes.FailedPrecondition, "restored or replaced")
	a.wantClosed()
	p := a.promote()
	a.wantMoved(second.Client, p)
	if got := r.nextOf(r.watching(a.user, "z", clientv3.WithRev(p.Revision-1))); got.CompactRevision != p.BumpedTo {
		t.Errorf("a watch from a revision of the source got %v", got)
	}
	_, err = a.admin.StopMove(r.ctx, tenantA)
	r.wantError(err, codes.FailedPrecondition, "follows no source")
	r.must(adminpb.NewTenantsClient(a.root.ActiveConnection()).RemoveTenant(r.ctx, &adminpb.RemoveTenantRequest{Name: "a"}))
}

func TestMoveInKeepsToTheQuota(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	quota := func(keys, bytes int64) {
		r.must(adminpb.NewQuotasClient(a.root.ActiveConnection()).SetQuota(r.ctx, &adminpb.SetQuotaRequest{Prefix: []byte("a/"), Keys: &keys, Bytes: &bytes}))
	}
	large := strings.Repeat("v", 100_000)
	for _, key := range []string{"1", "2", "3"} {
		r.must(etcd.Put(r.ctx, key, large))
	}
	quota(2, 0)
	r.wantError(a.start(etcd.settings(), true), codes.FailedPrecondition, "needs 3 keys")
	quota(0, 200_000)
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitError(phaseHalted, "needs 300009 bytes")
	r.wantWritable(a.user, true)
	if got, err := a.root.Get(r.ctx, "a/", clientv3.WithPrefix()); err != nil || got.Count != 0 || got.Header.Revision > 1e4 {
		t.Errorf("a source that does not fit has left %v, %v", got, err)
	}
	quota(0, 350_000)
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(0)
	r.must(a.user.Put(r.ctx, "4", large))
	a.awaitError(phaseFollowing, "outgrown the quota")
	quota(0, 1e6)
	a.awaitRevision(6)
	a.wantMoved(etcd.Client, a.promote())
}

func TestMoveInLoadsAgain(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	attach := func(ttl int64) int64 {
		r.must(pb.NewLeaseClient(etcd.ActiveConnection()).LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: 7, TTL: ttl}))
		put, err := etcd.Put(r.ctx, "leased", "", clientv3.WithLease(7))
		r.must(put, err)
		return put.Header.Revision
	}
	r.must(nil, a.start(etcd.settings(), false))
	a.awaitRevision(attach(500))
	whileDown := func(change func() int64) {
		a.cluster.Nodes[0].Kill()
		revision := change()
		a.cluster.Nodes[0].Restart()
		a.use(a.cluster.Nodes[0])
		a.awaitRevision(revision)
	}
	whileDown(func() int64 {
		revision := r.write(etcd.Client, 1, 30)
		r.must(etcd.Compact(r.ctx, revision))
		return revision
	})
	whileDown(func() int64 {
		r.must(etcd.Revoke(r.ctx, 7))
		return attach(900)
	})
	r.await("the lease's new TTL", func() bool {
		l, err := a.root.Get(r.ctx, "a/leased")
		if err != nil || l.Count == 0 {
			return false
		}
		ttl, err := a.root.TimeToLive(r.ctx, clientv3.LeaseID(l.Kvs[0].Lease))
		return err == nil && ttl.GrantedTTL == 900
	})
	a.wantMoved(etcd.Client, a.promote())
}

func TestMoveInHaltsIfTheSourceIsRestored(t *testing.T) {
	for name, writes := range map[string]int{"behind": 0, "ahead again": 30} {
		t.Run(name, func(t *testing.T) {
			r := longMove(t)
			etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
			m, saved := etcd.cluster.Members[0], filepath.Join(t.TempDir(), "saved")
			data := filepath.Join(etcd.dir, m.Name)
			r.write(etcd.Client, 1, 10)
			r.must(nil, a.start(etcd.settings(), true))
			watcher := r.watching(a.user, "probe")
			m.Kill()
			r.must(nil, errors.Join(os.CopyFS(saved, os.DirFS(data)), m.Start(), etcd.cluster.Await(r.ctx, m)))
			a.awaitRevision(r.write(etcd.Client, 2, 10))
			if r.wantWritable(etcd.Client, true); len(r.nextOf(watcher).Events) != 1 {
				t.Error("a watcher has not outlasted the source's restart")
			}

			a.cluster.Nodes[0].Kill()
			m.Kill()
			r.must(nil, errors.Join(m.Wipe(), os.Rename(saved, data), os.Chmod(data, 0o700), m.Start(), etcd.cluster.Await(r.ctx, m)))
			r.write(etcd.Client, 3, writes)
			a.cluster.Nodes[0].Restart()
			a.use(a.cluster.Nodes[0])
			a.awaitError(phaseHalted, "restored or replaced")
			_, err := a.admin.PromoteMove(r.ctx, tenantA)
			r.wantError(err, codes.FailedPrecondition, "restored or replaced")
			a.wantAbandonRefused()
			r.must(a.admin.StopMove(r.ctx, &adminpb.MoveRequest{Name: "a", Discard: true}))
			r.must(nil, a.start(etcd.settings(), true))
			a.wantMoved(etcd.Client, a.promote())
		})
	}
}

// A server that is cut off cannot know of a promotion, and a fenced etcd would still answer it.
func TestMoveInForwardsOnlySerializableReadsWithoutTheSequencer(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(3, nil)
	r.must(nil, a.start(etcd.settings(), true))
	r.wantWritable(a.user, true)
	a.cluster.Nodes[1].Kill()
	a.cluster.Nodes[2].Kill()
	r.wantWritable(a.user, false)
	limited, cancel := context.WithTimeout(r.ctx, time.Second)
	defer cancel()
	if got, err := pb.NewKVClient(a.user.ActiveConnection()).Range(limited, &pb.RangeRequest{Key: []byte("probe")}); err == nil {
		t.Errorf("a linearizable read returned %v", got)
	}
	if got, err := a.user.Get(r.ctx, "probe", clientv3.WithSerializable()); err != nil || got.Count != 1 {
		t.Errorf("a serializable read returned %v, %v", got, err)
	}
}

func TestMoveInHaltsIfTheSourceJumps(t *testing.T) {
	r := longMove(t)
	source, a := r.hawser(1, nil), r.arrival(1, nil)
	jump := func(by int64) {
		r.must(source.admin.Fence(r.ctx, &adminpb.FenceRequest{}))
		r.must(source.admin.Promote(r.ctx, &adminpb.PromoteRequest{Force: true, BumpRevision: by}))
	}
	r.must(nil, a.start(source.settings(), true))
	a.awaitRevision(r.write(a.user, 1, 10))
	jump(1 << 50)
	a.awaitError(phaseHalted, "uses up the cluster's revisions")
	r.wantError(a.start(source.settings(), true), codes.FailedPrecondition, "uses up the cluster's revisions")
	if got, err := a.root.Get(r.ctx, "k"); err != nil || got.Header.Revision > 2e9 {
		t.Errorf("the cluster is at %v, %v", got, err)
	}
}

// The keys exceed a load's sort, and the changes a stream's buffers. The lease outlives its TTL in the copy.
func TestMoveInOfManyKeys(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	fill := func(prefix string, txns, size int) {
		for i := range txns {
			ops := make([]clientv3.Op, 100)
			for j := range ops {
				ops[j] = clientv3.OpPut(fmt.Sprint(prefix, j, i), strings.Repeat(fmt.Sprint(txns%10), size))
			}
			r.must(etcd.Txn(r.ctx).Then(ops...).Commit())
		}
	}
	fill("k/", 51, 1500)
	fill("k/", 22, 1500)
	r.must(etcd.Delete(r.ctx, "k/1", clientv3.WithPrefix()))
	r.must(nil, a.start(etcd.settings(), true))
	lease, err := a.user.Grant(r.ctx, 6)
	r.must(lease, err)
	r.must(a.user.Put(r.ctx, "leased", "", clientv3.WithLease(lease.ID)))
	renewals, err := a.user.KeepAlive(r.ctx, lease.ID)
	r.must(renewals, err)
	a.awaitRevision(0)
	fill("gone/", 150, 100)
	r.must(etcd.Delete(r.ctx, "gone/", clientv3.WithPrefix()))
	for range 5 {
		deadline.Receive(t, renewals)
	}
	p := a.promote()
	a.wantMoved(etcd.Client, p)
	for renewed := int64(0); renewed < p.BumpedTo; {
		resp, ok := deadline.ReceiveOK(t, renewals)
		if !ok {
			t.Fatal("the lease has ended")
		}
		renewed = resp.Revision
	}
}
