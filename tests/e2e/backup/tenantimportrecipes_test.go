package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// The recipes' objects outlive the import: only their client's services are exchanged.
func TestLocksAndElectionsSurviveATenantImport(t *testing.T) {
	t.Parallel()
	ctx, w := t.Context(), startWithTenants(t)
	client, c := dial(t, address(w.Node), "b"), w.add("c")
	session := func() *concurrency.Session {
		return must(concurrency.NewSession(client, concurrency.WithTTL(leaseTTL)))(t)
	}
	third, second, first := session(), session(), session()
	holder, leader := concurrency.NewMutex(first, "lock"), concurrency.NewElection(first, "election")
	check(t, holder.Lock(ctx))
	check(t, leader.Campaign(ctx, "elected"))
	check(t, leader.Proclaim(ctx, "before"))
	var queued int64
	for _, s := range []*concurrency.Session{second, third} { // the first step of Lock
		queued = must(client.Put(ctx, fmt.Sprintf("lock/%x", s.Lease()), "", clientv3.WithLease(s.Lease())))(t).Header.Revision
	}
	keys := must(client.Get(ctx, "", clientv3.WithPrefix()))(t).Kvs
	events := w.root.Watch(ctx, "/c/", clientv3.WithPrefix(), clientv3.WithRev(queued))

	w.hawser("root", 0, "Imported", "tenant", "import", "c", "--snapshot", save(t, client))
	client.KV, client.Watcher = c.KV, c.Watcher

	if got := deadline.Receive(t, events).Events; len(got) != len(keys) || got[0].Kv.ModRevision != must(c.Get(ctx, "k"))(t).Header.Revision {
		t.Errorf("root's watcher got %v, want one put for each of %d keys, in one revision", got, len(keys))
	}
	if !must(c.Txn(ctx).If(holder.IsOwner()).Commit())(t).Succeeded {
		t.Error("the holder has lost its lock")
	}
	if ahead := must(c.Get(ctx, "lock/", clientv3.WithPrefix(), clientv3.WithMaxCreateRev(queued-1)))(t).Kvs; len(ahead) != 2 {
		t.Errorf("the last waiter waits for %v", ahead)
	}
	if err := concurrency.NewMutex(third, "lock").TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
		t.Errorf("the last waiter got %v", err)
	}
	check(t, holder.Unlock(ctx))
	check(t, concurrency.NewMutex(second, "lock").TryLock(ctx))

	rival, elected := concurrency.NewElection(second, "election"), make(chan error, 1)
	go func() { elected <- rival.Campaign(ctx, "rival") }()
	check(t, leader.Proclaim(ctx, "after"))
	if got := must(concurrency.NewElection(third, "election").Leader(ctx))(t).Kvs[0]; string(got.Value) != "after" || len(elected) > 0 {
		t.Errorf("the leader is %v", got)
	}
	check(t, leader.Resign(ctx))
	check(t, deadline.Receive(t, elected))
}

// earlierCommand imports as the command of release 0.6.0 does, which does not ask to keep mod revisions.
type earlierCommand struct{ *grpc.ClientConn }

func (e earlierCommand) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	if step, ok := req.(*adminpb.StepImportRequest); ok {
		step.SourceRevisions, step.Cutover = false, nil
	}
	return e.ClientConn.Invoke(ctx, method, req, resp, opts...)
}

func TestOldRevisionsNeverCompareWronglyAfterAnImportThatRenumbers(t *testing.T) {
	t.Parallel()
	ctx, w := t.Context(), startWithTenants(t)
	c, mod := w.add("c"), map[string]int64{"missing": 0}
	for _, key := range []string{"twice", "once", "twice", "later"} {
		mod[key] = must(w.b.Put(ctx, key, ""))(t).Header.Revision
	}
	last := mod["later"]
	file := must(os.ReadFile(save(t, w.b)))(t)
	source := must(online.ReadImport(ctx, must(etcdfile.ReadOptions{}.NewReader(bytes.NewReader(file), int64(len(file))))(t), scratch.Temporary(t.TempDir()), backup.RestoreOptions{}))(t)
	defer source.Close()
	must(online.ImportTarget{Tenant: "c", Conn: earlierCommand{w.root.ActiveConnection()}, Timeout: hangLimit}.Import(ctx, source, func(int64) {}))(t)
	mod["later"] = must(c.Put(ctx, "later", ""))(t).Header.Revision

	for key, m := range mod {
		for x := range last + 2 {
			for op, want := range map[string]bool{"=": m == x, "!=": m != x, "<": m < x, ">": m > x} {
				exact, single := key == "missing" || key == "later" || x == 0, clientv3.Compare(clientv3.ModRevision(key), op, x)
				for _, compare := range []clientv3.Cmp{single, clientv3.Compare(clientv3.ModRevision(key), op, x).WithPrefix()} {
					got, err := c.Txn(ctx).If(compare).Then(clientv3.OpDelete("nothing")).Commit()
					if changed := op == ">" || op == "!="; errors.Is(err, rpctypes.ErrCompacted) && changed && !exact {
						continue
					} else if err != nil || got.Succeeded != want && (got.Succeeded || exact || changed) {
						t.Errorf("mod(%s) = %d %s %d: %v, %v", key, m, op, x, got, err)
					}
				}
			}
		}
	}
	if _, err := c.Get(ctx, "once", clientv3.WithMaxModRev(last)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a filter that would hide the key: %v", err)
	}
	must(concurrency.NewSTM(c, func(s concurrency.STM) error {
		s.Put("twice", s.Get("once")+s.Get("twice"))
		return nil
	}))(t)
}
