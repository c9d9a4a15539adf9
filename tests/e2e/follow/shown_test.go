package follow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// This file checks that compares, filters, sorts, previous versions and snapshots use the mod revisions that a user
// is shown (R18).

func (r rig) listOf(c *clientv3.Client, opts ...clientv3.OpOption) []*mvccpb.KeyValue {
	r.Helper()
	all, err := c.Get(r.ctx, "", append(opts, clientv3.WithPrefix())...)
	r.must(all, err)
	return all.Kvs
}

func (r rig) snapshotOf(c *clientv3.Client) *etcdfile.Reader {
	r.Helper()
	stream, err := c.Snapshot(r.ctx)
	r.must(stream, err)
	file, err := io.ReadAll(stream)
	r.must(file, err)
	reader, err := etcdfile.ReadOptions{}.NewReader(bytes.NewReader(file), int64(len(file)))
	r.must(reader, err)
	return reader
}

// arithmetic returns the right result of each compare of a mod revision with another revision.
func arithmetic(mod, other int64) map[string]bool {
	return map[string]bool{"=": mod == other, "!=": mod != other, "<": mod < other, ">": mod > other}
}

func byModRevision(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.ModRevision, b.ModRevision) }

// wantShownUsed checks all requests that use mod revisions against a user's list of keys. It changes no key.
func (r rig) wantShownUsed(c *clientv3.Client) {
	r.Helper()
	shown := r.listOf(c)
	var revisions []int64
	for _, kv := range shown {
		revisions = append(revisions, kv.ModRevision-1, kv.ModRevision, kv.ModRevision+1)
	}
	slices.Sort(revisions)
	for _, revision := range slices.Compact(revisions) {
		r.wantCompares(c, shown, revision)
		above := slices.DeleteFunc(slices.Clone(shown), func(kv *mvccpb.KeyValue) bool { return kv.ModRevision < revision })
		r.wantKeys(fmt.Sprint("min_mod_revision ", revision), r.listOf(c, clientv3.WithMinModRev(revision)), above)
		below := slices.DeleteFunc(slices.Clone(shown), func(kv *mvccpb.KeyValue) bool { return kv.ModRevision > revision })
		r.wantKeys(fmt.Sprint("max_mod_revision ", revision), r.listOf(c, clientv3.WithMaxModRev(revision)), below)
	}
	for _, limit := range []int64{0, 2} {
		sorted := r.listOf(c, clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortAscend), clientv3.WithLimit(limit))
		want := slices.SortedFunc(slices.Values(shown), byModRevision)[:len(sorted)]
		if slices.CompareFunc(sorted, want, byModRevision) != 0 {
			r.Fatalf("sorted by mod revision, the keys are %s", describeKeys(sorted...))
		}
	}
}

// wantCompares checks the compares of each key, and of all keys together, with a revision.
func (r rig) wantCompares(c *clientv3.Client, shown []*mvccpb.KeyValue, revision int64) {
	r.Helper()
	var compares []clientv3.Op
	var want []bool
	var names []string
	add := func(name string, compare clientv3.Cmp, holds bool) {
		compares = append(compares, clientv3.OpTxn([]clientv3.Cmp{compare}, nil, nil))
		want = append(want, holds)
		names = append(names, name)
	}
	for _, op := range []string{"=", "!=", "<", ">"} {
		all := true
		for _, kv := range shown {
			holds := arithmetic(kv.ModRevision, revision)[op]
			add(fmt.Sprint(describeKeys(kv), " ", op), clientv3.Compare(clientv3.ModRevision(string(kv.Key)), op, revision), holds)
			all = all && holds
		}
		add("all keys "+op, clientv3.Compare(clientv3.ModRevision("\x00"), op, revision).WithRange("\x00"), all)
	}
	for first := 0; first < len(compares); first += 64 {
		got, err := c.Txn(r.ctx).Then(compares[first:min(first+64, len(compares))]...).Commit()
		r.must(got, err)
		for i, result := range got.Responses {
			if holds := result.GetResponseTxn().Succeeded; holds != want[first+i] {
				r.Fatalf("%s %d is %v", names[first+i], revision, holds)
			}
		}
	}
}

func (r rig) wantKeys(what string, got, want []*mvccpb.KeyValue) {
	r.Helper()
	if got, want := describeKeys(got...), describeKeys(want...); got != want {
		r.Fatalf("%s:\n got %s\nwant %s", what, got, want)
	}
}

// wantSnapshotShown requires that a user's snapshot can be restored, and has the keys as that user is shown them.
func (r rig) wantSnapshotShown(c *clientv3.Client) {
	r.Helper()
	read := func() *backup.Restore {
		restore, err := backup.NewRestore(r.ctx, r.snapshotOf(c), scratch.Temporary(r.TempDir()), backup.RestoreOptions{})
		r.must(restore, err)
		r.Cleanup(func() { _ = restore.Close() }) // Only scratch space is at stake.
		return restore
	}
	r.must(nil, read().Load(r.ctx, nil, nil, nil))
	var live []*mvccpb.KeyValue
	r.must(nil, read().LiveKeys(r.ctx, func(v *mvcc.Version, _ int64) error {
		live = append(live, &mvccpb.KeyValue{
			Key: bytes.Clone(v.Key), Value: bytes.Clone(v.Value), CreateRevision: v.CreateRevision, ModRevision: v.Revision, Version: v.Number,
		})
		return nil
	}))
	r.wantKeys("the snapshot", live, r.listOf(c))
}

// wantSwap changes a key by compare-and-swap, as Kubernetes does. The response and the event must have it as it was shown.
func (r rig) wantSwap(c *clientv3.Client, kv *mvccpb.KeyValue, deletes bool) {
	r.Helper()
	key := string(kv.Key)
	watcher := r.watching(c, key, clientv3.WithPrevKV())
	change := clientv3.OpPut(key, "swapped", clientv3.WithPrevKV())
	if deletes {
		change = clientv3.OpDelete(key, clientv3.WithPrevKV())
	}
	got, err := c.Txn(r.ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", kv.ModRevision)).Then(change).Commit()
	r.must(got, err)
	if !got.Succeeded {
		r.Fatalf("a compare-and-swap of %s has failed", describeKeys(kv))
	}
	previous := append(got.Responses[0].GetResponseDeleteRange().GetPrevKvs(), got.Responses[0].GetResponsePut().GetPrevKv())[0]
	r.wantKeys("the previous versions", []*mvccpb.KeyValue{previous, r.nextEvents(watcher)[0].PrevKv}, []*mvccpb.KeyValue{kv, kv})
}

// lodger is the user a, whose tenant is replaced again and again.
type lodger struct {
	*arrival
	// name and prefix are those of its present tenant, and tenants counts all that it has had.
	name, prefix string
	tenants      int
}

func (r rig) lodger(settings ...func(*config.Config)) *lodger {
	return &lodger{arrival: r.arrival(1, nil, settings...), name: "a", prefix: "a/"}
}

// succeed removes the tenant, keeps its keys, and gives the user a new one.
func (l *lodger) succeed(prefix string) {
	l.Helper()
	tenants := adminpb.NewTenantsClient(l.root.ActiveConnection())
	l.must(tenants.RemoveTenant(l.ctx, &adminpb.RemoveTenantRequest{Name: l.name}))
	l.tenants++
	l.name = fmt.Sprint("tenant", l.tenants)
	l.prefix = prefix
	l.must(tenants.CreateTenant(l.ctx, &adminpb.CreateTenantRequest{Name: l.name, Prefix: []byte(prefix), Users: []string{"a"}, AdoptKeys: true}))
	l.user = l.as("a", l.root.Endpoints()[0])
}

// fill imports a snapshot into the empty tenant.
func (l *lodger) fill(snapshot *etcdfile.Reader, conn grpc.ClientConnInterface) {
	l.Helper()
	source, err := online.ReadImport(l.ctx, snapshot, scratch.Temporary(l.TempDir()), backup.RestoreOptions{})
	l.must(source, err)
	defer source.Close()
	l.must(online.ImportTarget{Tenant: l.name, Conn: conn, Timeout: time.Minute}.Import(l.ctx, source, func(int64) {}))
	l.user = l.as("a", l.root.Endpoints()[0])
}

// renumbering imports as the command of release 0.6.0 does, which does not ask to keep mod revisions.
type renumbering struct{ *grpc.ClientConn }

func (c renumbering) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	if step, ok := req.(*adminpb.StepImportRequest); ok {
		step.SourceRevisions = false
		step.Cutover = nil
	}
	return c.ClientConn.Invoke(ctx, method, req, resp, opts...)
}

// losing leaves a tenant as a copy by release 0.6.0 has it: the tenant keeps source revisions, and its versions have none.
type losing struct {
	*grpc.ClientConn
	to *arrival
}

func (c losing) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	txn, ok := req.(*pb.TxnRequest)
	if !ok {
		return c.ClientConn.Invoke(ctx, method, req, resp, opts...)
	}
	imported := importmark.Of(txn)
	imported.SourceRevisions = false
	for i := range imported.Puts {
		imported.Puts[i].SourceRevision = 0
	}
	res, err := c.to.cluster.Nodes[0].Inside().Core().Router.Do(ctx, &mvcc.Request{Txn: txn, Import: imported, Permit: placementpb.Unchecked})
	if err == nil {
		proto.Merge(resp.(proto.Message), res.Txn)
	}
	return err
}

// writeFew writes keys on both sides of a split, whose mod revisions are not in their order.
func (r rig) writeFew(c *clientv3.Client) {
	for _, key := range []string{"k/4", "k/2", "k/1", "k/4", "k/5"} {
		r.must(c.Put(r.ctx, key, "v"))
	}
}

func TestSuccessorOfAnImportedTenantComparesWithWhatItIsShown(t *testing.T) {
	for name, prefix := range map[string]string{"same": "a/", "wider": "a", "narrower": "a/k/"} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			source, l := r.hawser(1, nil), r.lodger()
			r.writeFew(source.Client)
			r.must(l.root.Put(r.ctx, "a-outside", "v")) // It has a revision that the source has too.
			l.fill(r.snapshotOf(source.Client), l.root.ActiveConnection())
			l.succeed(prefix)
			r.wantShownUsed(l.user)
			r.wantShownUsed(l.root)
			r.wantSnapshotShown(l.user)
			for i, kv := range r.listOf(l.user) {
				r.wantSwap(l.user, kv, i%2 == 0)
			}
		})
	}
}

func TestOldRevisionsNeverCompareWronglyInACopyThatHasLostThem(t *testing.T) {
	r := newRig(t)
	source, l := r.hawser(1, nil), r.lodger(func(c *config.Config) { c.AcceptProxies = true })
	r.writeFew(source.Client)
	l.fill(r.snapshotOf(source.Client), losing{l.root.ActiveConnection(), l.arrival})
	for _, key := range []string{"k/2z", "z"} { // A scan on another node sends the last row of a range in any case.
		r.must(l.user.Put(r.ctx, key, ""))
	}
	proxied := l.as("a", testcluster.StartProxy(t, testcluster.Options{}, l.cluster.PeerURL(0)).ClientAddr())
	for _, c := range []*clientv3.Client{l.user, proxied} {
		r.wantUndecided(c, r.listOf(source.Client))
		r.wantKeys("the keys from before all were created", r.listOf(c, clientv3.WithMaxModRev(1)), nil)
		r.wantShownUsed(c)
	}
	r.wantSnapshotShown(l.user)
}

// wantUndecided requires an error from each request that needs the mod revision which a key had at the source.
func (r rig) wantUndecided(c *clientv3.Client, atSource []*mvccpb.KeyValue) {
	for _, kv := range atSource {
		key := string(kv.Key)
		for _, op := range []string{">", "!="} {
			single := clientv3.Compare(clientv3.ModRevision(key), op, kv.ModRevision)
			for _, compare := range []clientv3.Cmp{single, single.WithPrefix()} {
				if got, err := c.Txn(r.ctx).If(compare).Commit(); !errors.Is(err, rpctypes.ErrCompacted) {
					r.Errorf("mod(%s) %s %d of an unchanged key: %v, %v", key, op, kv.ModRevision, got, err)
				}
			}
		}
		for i, opts := range [][]clientv3.OpOption{
			nil, {clientv3.WithSerializable()}, {clientv3.WithFromKey()}, clientv3.WithLastRev(), clientv3.WithLastKey(),
		} {
			get := clientv3.OpGet(key, append(opts, clientv3.WithMaxModRev(kv.ModRevision))...)
			reads, writes := []clientv3.Op{get}, []clientv3.Op{clientv3.OpPut("other", ""), get}
			for _, op := range []clientv3.Op{get, clientv3.OpTxn(nil, reads, nil), clientv3.OpTxn(nil, writes, nil)} {
				if got, err := c.Do(r.ctx, op); !errors.Is(err, rpctypes.ErrCompacted) {
					r.Errorf("request %d for %s up to its mod revision: %v, %v", i, key, got, err)
				}
			}
		}
	}
}

// change makes a few random writes, and leaves at least one key.
func (l *lodger) change(rng *rand.Rand) {
	key := func() string { return fmt.Sprint("k/", rng.IntN(6)) }
	for range rng.IntN(3) {
		if shown := l.listOf(l.user); len(shown) > 0 {
			l.wantSwap(l.user, shown[rng.IntN(len(shown))], rng.IntN(3) == 0)
		}
		l.must(l.user.Put(l.ctx, key(), "put"))
	}
	l.must(l.user.Txn(l.ctx).Then(clientv3.OpPut(key()+"/last", "last"), clientv3.OpDelete(key()), clientv3.OpPut("first", "last")).Commit())
}

// step lets something happen to the tenant, and returns its name.
func (l *lodger) step(rng *rand.Rand) string {
	conn := l.root.ActiveConnection()
	switch n := rng.IntN(9); n {
	case 0:
		l.succeed(l.prefix)
		return "a successor"
	case 1:
		l.succeed("a/")
		return "a successor with the keys of all earlier tenants"
	case 2:
		l.succeed(l.prefix + "k")
		return "a narrower successor"
	case 3:
		now, err := l.user.Get(l.ctx, "k")
		l.must(now, err)
		if _, err := l.user.Compact(l.ctx, now.Header.Revision); !errors.Is(err, rpctypes.ErrCompacted) {
			l.must(nil, err)
		}
		return "a compaction"
	default:
		shown, snapshot := l.listOf(l.user), l.snapshotOf(l.user)
		if rng.IntN(2) == 0 {
			l.must(l.user.Delete(l.ctx, "", clientv3.WithPrefix()))
		} else {
			l.succeed(fmt.Sprintf("a/%d/", l.tenants))
		}
		switch n {
		case 4:
			l.fill(snapshot, renumbering{conn})
			return "an import that renumbers"
		case 5:
			l.fill(snapshot, losing{conn, l.arrival})
			return "an import that has lost its source revisions"
		}
		l.fill(snapshot, conn)
		l.wantKeys("an import", l.listOf(l.user), shown)
		return "an import"
	}
}

func TestTenantComparesWithWhatItIsShownWhateverHasHappened(t *testing.T) {
	seeds := uint64(20)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, rng := newRig(t), rand.New(rand.NewPCG(seed, 18))
			l := r.lodger()
			var steps []string
			defer func() { t.Log("the steps were:", strings.Join(steps, "; ")) }()
			for range 10 {
				if len(r.listOf(l.user)) == 0 || rng.IntN(2) == 0 {
					l.change(rng)
				}
				steps = append(steps, l.step(rng))
				r.wantShownUsed(l.user)
				r.wantSnapshotShown(l.user)
			}
			r.wantShownUsed(l.root)

			shown, own := r.listOf(l.user), r.hawser(1, nil)
			l.moveOut(l.name, own)
			r.wantKeys("a move out", r.listOf(own.Client), shown)
			r.wantShownUsed(own.Client)
		})
	}
}
