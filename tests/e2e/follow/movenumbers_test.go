package follow

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
	"go.etcd.io/etcd/client/v3/naming/endpoints"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// fillQueue writes keys whose mod revisions descend, a few large ones, and a last change of three keys. It returns
// that one's revision.
func (r rig) fillQueue(c *clientv3.Client) int64 {
	for i := 99; i >= 0; i-- {
		r.must(c.Put(r.ctx, fmt.Sprintf("k/%02d", i), fmt.Sprint(i)))
	}
	lease, err := c.Grant(r.ctx, 600)
	r.must(lease, err)
	for _, key := range []string{"k/35", "k/20", "k/35"} {
		r.must(c.Put(r.ctx, key, strings.Repeat("v", 200<<10), clientv3.WithLease(lease.ID)))
	}
	last, err := c.Txn(r.ctx).Then(clientv3.OpPut("k/50", "last"), clientv3.OpDelete("k/60"), clientv3.OpPut("k/10", "last")).Commit()
	r.must(last, err)
	return last.Header.Revision
}

func describeKeys(kvs ...*mvccpb.KeyValue) (text string) {
	for _, kv := range kvs {
		text += fmt.Sprintf("[%s %.8s (%d) create %d, mod %d, version %d, lease %d]", kv.Key, kv.Value, len(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
	}
	return text
}

// numbers returns the answers to requests that use the mod revisions of fillQueue. One reads at a revision. A copy of a
// tenant is compacted at that tenant's first revision, and lacks the source's last.
func (r rig) numbers(c *clientv3.Client, last, readAt int64) (answers []string) {
	r.Helper()
	byMod := func(order clientv3.SortOrder) clientv3.OpOption {
		return clientv3.WithSort(clientv3.SortByModRevision, order)
	}
	for _, opts := range [][]clientv3.OpOption{
		nil, {clientv3.WithRev(readAt)}, {clientv3.WithSerializable()}, {byMod(clientv3.SortAscend)},
		{byMod(clientv3.SortAscend), clientv3.WithLimit(1)}, {byMod(clientv3.SortDescend), clientv3.WithLimit(40), clientv3.WithMaxModRev(last - 1)},
		{clientv3.WithMinModRev(30), clientv3.WithMaxModRev(80)}, {clientv3.WithMinModRev(90), clientv3.WithLimit(3)},
	} {
		list := clientv3.OpGet("k/", append(opts, clientv3.WithPrefix())...)
		got, err := c.Do(r.ctx, list)
		r.must(got, err)
		inTxn, err := c.Txn(r.ctx).Then(list).Commit()
		r.must(inTxn, err)
		answers = append(answers, fmt.Sprint(got.Get().Count, got.Get().More, describeKeys(got.Get().Kvs...)), describeKeys(inTxn.Responses[0].GetResponseRange().Kvs...))
	}
	for _, op := range []string{"=", "!=", "<", ">"} {
		for _, revision := range []int64{1, 2, 3, last - 1, last, last + 1} {
			for _, compare := range []clientv3.Cmp{
				clientv3.Compare(clientv3.ModRevision("k/99"), op, revision), clientv3.Compare(clientv3.ModRevision("k/35"), op, revision),
				clientv3.Compare(clientv3.ModRevision("k/"), op, revision).WithPrefix(),
			} {
				got, err := c.Txn(r.ctx).If(compare).Commit()
				r.must(got, err)
				answers = append(answers, fmt.Sprint(op, revision, got.Succeeded))
			}
		}
	}
	return answers
}

func (r rig) wantAnswers(route string, got, want []string) {
	r.Helper()
	for i := range want {
		if got[i] != want[i] {
			r.Errorf("%s, answer %d:\n got %.600s\nwant %.600s", route, i, got[i], want[i])
			return
		}
	}
}

// addTenant creates the tenant and the user with a name, and returns a client of that user.
func (a *arrival) addTenant(name string) *clientv3.Client {
	a.must(a.root.UserAdd(a.ctx, name, "secret"))
	a.must(adminpb.NewTenantsClient(a.root.ActiveConnection()).CreateTenant(a.ctx, &adminpb.CreateTenantRequest{Name: name, Prefix: []byte(name + "/"), Users: []string{name}}))
	return a.as(name, a.root.Endpoints()[0])
}

// importFrom imports the snapshot that a client gets.
func (a *arrival) importFrom(from *clientv3.Client, tenant string) error {
	stream, err := from.Snapshot(a.ctx)
	a.must(stream, err)
	file, err := io.ReadAll(stream)
	a.must(file, err)
	reader, err := etcdfile.ReadOptions{}.NewReader(bytes.NewReader(file), int64(len(file)))
	a.must(reader, err)
	source, err := online.ReadImport(a.ctx, reader, scratch.Temporary(a.TempDir()), backup.RestoreOptions{})
	if err != nil {
		return err
	}
	defer source.Close()
	_, err = online.ImportTarget{Tenant: tenant, Conn: a.root.ActiveConnection(), Timeout: time.Minute}.Import(a.ctx, source, func(int64) {})
	return err
}

type silentObserver struct{}

func (silentObserver) StartingFull(string)                {}
func (silentObserver) Progress(int64, int64)              {}
func (silentObserver) Wrote(*archive.File, online.Reason) {}
func (silentObserver) Unchanged(*archive.File)            {}
func (silentObserver) Pruned([]string, error)             {}
func (silentObserver) Retrying(error)                     {}

func TestEveryRouteKeepsTheSourcesNumbers(t *testing.T) {
	r := newRig(t)
	etcd, a, standby, own := r.etcd(processes.Options{}), r.arrival(1, nil), r.hawser(1, nil), r.hawser(1, nil)
	last := r.fillQueue(etcd.Client)
	want := r.numbers(etcd.Client, last, last)

	imported, again, restored := a.addTenant("imported"), a.addTenant("again"), a.addTenant("restored")
	r.must(nil, a.importFrom(etcd.Client, "imported"))
	r.wantAnswers("an import", r.numbers(imported, last, last), want)
	standby.follow(&adminpb.FollowSource{Endpoints: a.root.Endpoints(), Login: "root", Password: "secret"})
	r.must(nil, a.start(etcd.settings(), false))
	a.promote()
	r.wantAnswers("a live move", r.numbers(a.user, last, last), want)
	r.must(nil, a.importFrom(a.user, "again"))
	r.wantAnswers("an import of a tenant's snapshot", r.numbers(again, last, 0), want)

	// A prefix restore writes new versions, as its manual says.
	dir, cluster := t.TempDir(), online.Cluster{Conn: a.user.ActiveConnection(), Timeout: time.Minute, OfTenant: true}
	r.must(nil, online.Create(r.ctx, dir, online.Options{Open: archive.OpenDirectory, Dial: func(context.Context) (online.Cluster, error) { return cluster, nil }, Interval: time.Minute, Observer: silentObserver{}}))
	files, err := testcluster.ListBackups(dir)
	r.must(files, err)
	point, err := files.Find(archive.Selector{})
	r.must(point, err)
	cluster.Conn = restored.ActiveConnection()
	r.must(testcluster.RestorePrefix(r.ctx, cluster, point, online.PrefixOptions{Existing: online.Replace, Yes: true, Space: scratch.Temporary(dir)}))
	withoutNumbers := func(c *clientv3.Client) []string {
		all, err := c.Get(r.ctx, "k/", clientv3.WithPrefix())
		r.must(all, err)
		for _, kv := range all.Kvs {
			kv.CreateRevision, kv.ModRevision, kv.Version = 0, 0, 0
		}
		return []string{describeKeys(all.Kvs...)}
	}
	r.wantAnswers("a prefix restore", withoutNumbers(restored), withoutNumbers(etcd.Client))

	r.must(adminpb.NewTenantDeparturesClient(a.root.ActiveConnection()).AllowMove(r.ctx, &adminpb.AllowMoveRequest{Name: "a"}))
	own.followTenant(&adminpb.FollowSource{Endpoints: a.root.Endpoints(), Login: "a", Password: "secret"})
	own.promote()
	r.wantAnswers("a move out", r.numbers(own.Client, last, 0), want)

	standby.use(standby.loginAs("root"))
	standby.promote()
	r.wantAnswers("a standby's load", r.numbers(standby.loginAs("imported"), last, last), want)
	r.wantAnswers("a standby's stream", r.numbers(standby.loginAs("again"), last, 0), want)
}

// A proxy gets all rows and events from other nodes.
func TestImportedNumbersCrossNodes(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(3, nil)
	last := r.fillQueue(etcd.Client)
	r.must(nil, a.importFrom(etcd.Client, "a"))
	c := a.as("a", testcluster.StartProxy(t, testcluster.Options{}, a.cluster.PeerURL(0)).ClientAddr())
	r.wantAnswers("a proxy", r.numbers(c, last, last), r.numbers(etcd.Client, last, last))
	r.wantContinued(etcd.Client, c, last)
}

// wantContinued requires that a tenant continues a source which is compacted at its last change.
func (r rig) wantContinued(source, c *clientv3.Client, last int64) {
	r.Helper()
	describe := func(events []*clientv3.Event) (text string) {
		for _, e := range events {
			text += fmt.Sprint(e.Type, describeKeys(e.Kv))
		}
		return text
	}
	for _, opts := range [][]clientv3.OpOption{{clientv3.WithPrefix()}, {clientv3.WithRange("k/55")}, {clientv3.WithPrefix(), clientv3.WithFilterPut()}} {
		opts = append(opts, clientv3.WithRev(last))
		if got, want := describe(r.nextOf(c.Watch(r.ctx, "k/", opts...)).Events), describe(r.nextOf(source.Watch(r.ctx, "k/", opts...)).Events); got != want {
			r.Errorf("a watch from the last change got %s, want %s", got, want)
		}
	}
	if got := r.nextOf(c.Watch(r.ctx, "k/99", clientv3.WithRev(last-1))); got.CompactRevision == 0 {
		r.Errorf("a watch from before the last change got %v", got)
	}
	before, err := source.Get(r.ctx, "k/", clientv3.WithRange("k/02"))
	r.must(before, err)
	changed, err := c.Txn(r.ctx).If(clientv3.Compare(clientv3.ModRevision("k/00"), "=", before.Kvs[0].ModRevision)).
		Then(clientv3.OpPut("k/00", "new", clientv3.WithPrevKV()), clientv3.OpDelete("k/01", clientv3.WithPrevKV())).Commit()
	if r.must(changed, err); !changed.Succeeded {
		r.Fatal("a compare with the source's mod revision has failed")
	}
	events := r.nextOf(c.Watch(r.ctx, "k/0", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(last+1))).Events
	if len(events) != 2 {
		r.Fatalf("a watcher that was current got %v", events)
	}
	inResponse := describeKeys(changed.Responses[0].GetResponsePut().PrevKv, changed.Responses[1].GetResponseDeleteRange().PrevKvs[0])
	if inEvents, want := describeKeys(events[0].PrevKv, events[1].PrevKv), describeKeys(before.Kvs...); inResponse != want || inEvents != want {
		r.Errorf("the previous versions are %s in the response and %s in the events, want %s", inResponse, inEvents, want)
	}
}

func TestRecipesRunAcrossAMoveAndARestart(t *testing.T) {
	r := longMove(t)
	address := []url.URL{{Scheme: "http", Host: ports.Loopback(r)}}
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil, func(c *config.Config) { c.ListenClientURLs, c.AdvertiseClientURLs = address, address })
	r.must(nil, a.start(etcd.settings(), true))
	c := a.user

	// clientv3's resolver reads this channel, and never lists again once it is closed.
	services, err := endpoints.NewManager(c, "services")
	r.must(services, err)
	r.must(nil, services.AddEndpoint(r.ctx, "services/1", endpoints.Endpoint{Addr: "first"}))
	updates, err := services.NewWatchChannel(r.ctx)
	r.must(updates, err)
	deadline.Receive(t, updates)

	var sessions [2]*concurrency.Session
	for i := range sessions {
		sessions[i], err = concurrency.NewSession(c, concurrency.WithTTL(600))
		r.must(sessions[i], err)
		t.Cleanup(sessions[i].Orphan)
	}
	holder, leader, done := concurrency.NewMutex(sessions[0], "lock"), concurrency.NewElection(sessions[0], "election"), make(chan error, 3)
	r.must(nil, holder.Lock(r.ctx))
	r.must(nil, leader.Campaign(r.ctx, "first"))
	observed := concurrency.NewElection(sessions[1], "election").Observe(r.ctx)
	deadline.Receive(t, observed)
	go func() { done <- concurrency.NewMutex(sessions[1], "lock").Lock(r.ctx) }()
	go func() { done <- concurrency.NewElection(sessions[1], "election").Campaign(r.ctx, "second") }()
	go func() {
		_, err := recipe.NewQueue(c, "empty").Dequeue()
		done <- err
	}()
	for _, prefix := range []string{"lock/", "election/"} {
		r.await("a waiter", func() bool {
			got, err := c.Get(r.ctx, prefix, clientv3.WithPrefix())
			return err == nil && got.Count == 2
		})
	}
	queued := []string{"c", "b", "a"}
	for _, name := range queued {
		r.must(c.Put(r.ctx, "queue/"+name, name))
	}
	r.write(c, 1, 10)

	// The marker's event follows the switch on the stream that all these watchers share.
	marker := r.watching(c, "marker")
	a.promote()
	r.must(c.Put(r.ctx, "marker", ""))
	r.nextEvents(marker)
	a.cluster.Nodes[0].Kill()
	a.cluster.Nodes[0].Restart()
	r.await("the restart", func() bool { _, err := c.Get(r.ctx, "marker"); return err == nil })

	r.must(nil, services.AddEndpoint(r.ctx, "services/2", endpoints.Endpoint{Addr: "second"}))
	if got, open := deadline.ReceiveOK(t, updates); !open || len(got) != 1 || got[0].Endpoint.Addr != "second" {
		t.Errorf("the resolver got %v; its channel is open: %v", got, open)
	}
	if len(done) > 0 {
		t.Fatalf("a waiter has returned %v", <-done)
	}
	r.must(nil, leader.Proclaim(r.ctx, "again"))
	if got, open := deadline.ReceiveOK(t, observed); !open || string(got.Kvs[0].Value) != "again" {
		t.Errorf("the observer got %v", got)
	}
	r.must(nil, holder.Unlock(r.ctx))
	r.must(nil, leader.Resign(r.ctx))
	r.must(nil, recipe.NewQueue(c, "empty").Enqueue("first"))
	for range cap(done) {
		r.must(nil, deadline.Receive(t, done))
	}
	var dequeued []string
	for range queued {
		value, err := recipe.NewQueue(c, "queue/").Dequeue()
		r.must(value, err)
		dequeued = append(dequeued, value)
	}
	if !slices.Equal(dequeued, queued) {
		t.Errorf("the queue has given %q, want %q", dequeued, queued)
	}
}
