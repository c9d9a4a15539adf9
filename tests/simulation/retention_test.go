package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// estate is a quiet world with tenants, whose prefixes are their names and a slash.
type estate struct {
	*world
	t *testing.T
}

func newEstate(t *testing.T, opt Options) estate {
	opt.Seed, opt.Shards = 1, 1
	e := estate{quiet(t, opt), t}
	e.awaitVersion(t)
	for _, line := range []string{"add-user root", "grant-role root root", "enable"} {
		e.change(authtext.MustParse(line))
	}
	return e
}

// home returns the sequencer's node, once there is one.
func (e estate) home() *simNode {
	e.until(e.t, time.Minute, "a sequencer", func() bool { return e.sequencer() != nil && e.sequencer().core.Router.Directory() != nil })
	return e.sequencer()
}

func (e estate) change(c *placementpb.AuthChange) {
	done := false
	e.home().core.Client.ChangeAuth("root", c, func(res *placementpb.AuthResult, err error) {
		if done = true; err != nil || res.Refused {
			e.failed(fmt.Errorf("%v: %v, %w", c, res, err))
		}
	})
	e.until(e.t, time.Minute, "a change of auth", func() bool { return done })
}

func (e estate) create(name string, retention time.Duration, quota *placementpb.HistoryQuota) {
	e.change(&placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: &placementpb.TenantChange{
		Action: placementpb.TenantChange_ACTION_CREATE,
		Tenant: &placementpb.Tenant{Name: name, Prefix: []byte(name + "/"), RetentionSeconds: int64(retention / time.Second), History: quota},
	}}})
}

func (e estate) tenant(name string) *placementpb.Tenant {
	return e.home().core.Auth.View().Tenants().ByName(name)
}

// floor returns that of a tenant or, without a name, of the keys outside.
func (e estate) floor(name string) int64 {
	_, compacted := e.home().core.Frontier.Revision()
	return max(e.home().core.Floors.All().Of(e.tenant(name)), compacted)
}

func (e estate) write(req *mvcc.Request) int64 {
	req.Permit = placementpb.Unchecked
	return e.ask(e.t, e.home(), req).Response().GetHeader().GetRevision()
}

func (e estate) set(key string) int64 { return e.write(putOf(key, 0)) }

// busy puts a key every half second for a while, and returns the last revision.
func (e estate) busy(key string, d time.Duration) (last int64) {
	for range 2 * d / time.Second {
		last = e.set(key)
		e.pass(e.t, time.Second/2)
	}
	return last
}

// resumes checks that a watcher of a prefix from a revision gets the next put first.
func (e estate) resumes(prefix string, from int64) {
	e.t.Helper()
	n, end := e.home(), []byte(prefix[:len(prefix)-1]+"0")
	next, stream := e.set(prefix+"again"), n.core.Watch.Open()
	defer stream.Close()
	stream.Create(watch.CreateRequest{
		Start: []byte(prefix), End: end, StartRevision: from, Current: next,
		Compacted: n.core.Floors.Floor(n.core.Auth.View().Tenants(), []byte(prefix), end),
	}, watch.AdmitAll)
	ended, cancel := context.WithCancel(e.t.Context())
	cancel()
	e.until(e.t, 10*time.Second, "an event of "+prefix, func() bool {
		responses, _ := stream.Next(ended) // its error says that there is none
		return slices.ContainsFunc(responses, func(r *watch.Response) bool {
			if r.Canceled {
				e.t.Fatalf("the watch of %s from revision %d is compacted at %d", prefix, from, r.CompactRevision)
			}
			return !r.Created
		})
	})
}

// The sequencer's node has no replica, and a delete of two keys is a span deletion.
func TestRetentionStopsAtEachTenantsLastChange(t *testing.T) {
	t.Parallel()
	const retention = 2 * time.Second
	e := newEstate(t, Options{Nodes: 4, Replicas: 3, Boundaries: [][]byte{[]byte("idle/m")}, AutoCompaction: retention})
	e.placeSequencer(t, e.nodes[3])
	e.set("outside/k")
	for _, name := range []string{"busy", "deleted", "emptied", "idle", "silent"} {
		e.create(name, retention, nil)
	}
	for _, key := range []string{"deleted/a", "emptied/a", "emptied/b", "idle/a", "idle/z"} {
		e.set(key)
	}
	last := map[string]int64{"silent": e.tenant("silent").Created}
	last["idle"] = e.set("idle/a")
	last["deleted"] = e.write(&mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("deleted/a")}})
	last["emptied"] = e.write(&mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("emptied/"), RangeEnd: []byte("emptied0")}})
	last[""] = e.set("outside/k")
	last["busy"] = e.busy("busy/k", 3*retention)
	if floor := e.floor("busy"); floor <= last[""] || floor > last["busy"]-3 {
		t.Errorf("the floor of a tenant that has written revisions %d to %d is %d", last[""]+1, last["busy"], floor)
	}
	e.pass(t, 2*retention)
	for name, want := range last {
		if got := e.floor(name); got != want {
			t.Errorf("the floor of %q is %d, want its last change, %d", name, got, want)
		}
	}
	if len(e.nodes[3].core.Ranges.Readers.AppendServed(nil)) > 0 {
		t.Error("the sequencer's node has a replica")
	}
	for _, name := range []string{"deleted", "emptied", "idle", "silent"} {
		e.resumes(name+"/", last[name]+1)
	}
	e.resumes("outside/", last[""]+1)
}

func TestRetentionSurvivesRestarts(t *testing.T) {
	const retention, life = 20 * time.Second, 12 * time.Second
	for name, c := range map[string]struct {
		tenant string
		idle   bool
	}{"tenant": {"a", false}, "idle tenant": {"a", true}, "auto-compaction": {"", false}, "idle auto-compaction": {"", true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			opt := Options{Nodes: 3}
			if c.tenant == "" {
				opt.AutoCompaction = retention
			}
			e := newEstate(t, opt)
			if c.tenant != "" {
				e.create(c.tenant, retention, nil)
			}
			written, first := map[int64]time.Duration{}, int64(0)
			for round := range 5 {
				for end := e.time.now + life; e.time.now < end; e.pass(t, time.Second) {
					if round == 0 || !c.idle {
						began := e.time.now
						written[e.set("a/k")] = began
					}
					for revision, at := range written {
						if revision < e.floor(c.tenant) && e.time.now-at < retention {
							t.Fatalf("revision %d is compacted after %v", revision, e.time.now-at)
						}
					}
				}
				if round == 0 {
					first = e.set("a/k")
				}
				for _, n := range e.nodes {
					must(t, n.crashFor(100*time.Millisecond, time.Millisecond))
				}
				e.pass(t, 3*time.Second)
			}
			if floor := e.floor(c.tenant); floor < first {
				t.Errorf("the floor is %d, a minute after revision %d", floor, first)
			}
		})
	}
}

func TestIdleClusterStoresNoSamples(t *testing.T) {
	t.Parallel()
	e := newEstate(t, Options{Nodes: 3})
	e.create("a", 2*time.Second, nil)
	e.busy("a/k", time.Second)
	e.pass(t, 10*time.Second) // until the range is inactive
	before, _ := e.home().core.Meta.Indexes()
	e.pass(t, 10*time.Second)
	if after, _ := e.home().core.Meta.Indexes(); after != before {
		t.Errorf("the meta log has grown from %d to %d entries", before, after)
	}
}

// A tenant with keys in the lost range is compacted at its last change that any replica has.
func TestRetentionBesideALostRange(t *testing.T) {
	t.Parallel()
	const retention = 2 * time.Second
	e := newEstate(t, Options{Nodes: 3, Boundaries: [][]byte{[]byte("b/m")}})
	e.create("a", retention, nil)
	e.create("b", retention, nil)
	e.set("b/z")
	e.dropRaft(func(group uint64, _, _ int) bool { return group == 2 })
	e.leads(2).request(&mvcc.Request{Put: &pb.PutRequest{Key: []byte("b/z")}, Permit: placementpb.Unchecked})
	e.pass(t, 3*electionTimeout)
	b, a := e.set("b/a"), e.set("a/k")
	e.until(t, 3*retention, "both compactions", func() bool {
		floors := e.sequencer().core.Floors.All()
		return floors[1] == a && floors[2] == b
	})
}

// admit writes a value of 1 KiB as a server's KV handler does.
func (e estate) admit(n *simNode, key string) (revision int64, err error) {
	req, done := &mvcc.Request{Put: &pb.PutRequest{Key: []byte(key), Value: make([]byte, 1<<10)}, Permit: placementpb.Unchecked}, false
	n.tasks.group.Go(func(t *background.Task) {
		defer func() { done = true }()
		if ticket := n.front().Policy.HistoryGate.Enter(req); ticket != nil {
			defer ticket.Done(false)
			if err = ticket.Wait(t, tenantTimeout); err != nil {
				return
			}
		}
		var res *mvcc.Result
		if res, err = background.Await(t, tenantTimeout, func(done func(*mvcc.Result, error)) func() { return n.front().Router.Start(req, inline, done) }); err == nil {
			revision = res.Put.Header.Revision
		}
	})
	e.until(e.t, time.Minute, "a put", func() bool { return done })
	return revision, err
}

func TestHistoryQuotaHitsOnlyItsTenant(t *testing.T) {
	t.Parallel()
	// Each server may admit one put on a verdict from before the others'.
	const versions, servers = 8, 4
	e := newEstate(t, Options{Nodes: servers, Replicas: 3, Boundaries: [][]byte{[]byte("refused/m")}})
	e.create("compacted", time.Hour, &placementpb.HistoryQuota{Bytes: new(int64(versions << 10))})
	e.create("free", time.Hour, nil)
	e.create("refused", time.Hour, &placementpb.HistoryQuota{Bytes: new(int64(versions << 10)), Refuse: new(true)})
	e.pass(t, time.Second)
	// fill puts until the tenant is refused, and returns the last revision.
	fill := func(key string) (last int64) {
		for i := 0; ; i++ {
			revision, err := e.admit(e.nodes[i%servers], key)
			if errors.Is(err, quota.ErrPrefixFull) && i >= versions-1 {
				return last
			}
			if last = revision; err != nil || i > versions+servers {
				t.Fatalf("put %d of %s: %v", i, key, err)
			}
		}
	}
	last := fill("refused/z")

	var written []int64
	for i := range 5 * versions {
		revision, err := e.admit(e.nodes[i%servers], "compacted/k")
		must(t, err)
		_, err = e.admit(e.nodes[i%servers], "free/k")
		must(t, err)
		written = append(written, revision)
		from, _ := slices.BinarySearch(written, e.floor("compacted"))
		if kept := len(written) - from; kept > versions+1+servers || kept < min(len(written), versions/2) {
			t.Fatalf("after %d puts, the tenant has %d versions", len(written), kept)
		}
	}
	if e.floor("free") > 1 || e.floor("refused") > 1 || e.floor("") > 1 {
		t.Errorf("the floors are %v", e.home().core.Floors.All())
	}

	// What it has compacted does not count, although a lost range keeps it.
	e.dropRaft(func(group uint64, _, _ int) bool { return group == 2 })
	e.leads(2).request(&mvcc.Request{Put: &pb.PutRequest{Key: []byte("refused/z")}, Permit: placementpb.Unchecked})
	e.pass(t, 3*electionTimeout)
	if _, err := e.admit(e.nodes[3], "refused/a"); !errors.Is(err, quota.ErrPrefixFull) {
		t.Errorf("a put before the compaction: %v", err)
	}
	e.compact("refused", last)
	e.compact("refused", fill("refused/a"))
	fill("refused/a")
}

func TestKeysOutsideTheTenantsKeepTheirHistory(t *testing.T) {
	if testing.Short() {
		t.Skip("it simulates more than an hour")
	}
	t.Parallel()
	e := newEstate(t, Options{Nodes: 3})
	e.create("a", time.Hour, nil)
	var last int64
	for range 2 {
		e.set("outside/k")
		last = e.set("a/k")
	}
	e.pass(t, 80*time.Minute)
	if outside, tenant := e.floor(""), e.floor("a"); outside > 1 || tenant != last {
		t.Errorf("the keys outside are compacted at %d, and the tenant at %d; its last change is %d", outside, tenant, last)
	}
}
