package follow

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// This file moves a tenant on, while its clients still have revisions of its source (R18, R20).

// allowMove consents to the move of the tenant of the user a, and returns it as a source.
func (a *arrival) allowMove(tenant string) *adminpb.FollowSource {
	a.must(adminpb.NewTenantDeparturesClient(a.root.ActiveConnection()).AllowMove(a.ctx, &adminpb.AllowMoveRequest{Name: tenant}))
	return &adminpb.FollowSource{Endpoints: a.root.Endpoints(), Login: "a", Password: "secret"}
}

func (a *arrival) moveOut(tenant string, to *site) {
	to.followTenant(a.allowMove(tenant))
	to.promote()
}

// restart ends the minute in which a fenced source serves its own revisions, and the session of an open move.
func (a *arrival) restart() {
	n := a.cluster.Nodes[0]
	n.Kill()
	n.Restart()
	a.use(n)
}

// destination is where a tenant moves on to. It calls switchOver with its endpoint once the user a can log in there.
type destination func(r rig, from *arrival, switchOver func(endpoint string))

var destinations = map[string]destination{
	"cluster": func(r rig, from *arrival, switchOver func(string)) {
		own := r.hawser(1, nil)
		own.enableUsers("a")
		r.must(own.UserGrantRole(r.ctx, "a", "root"))
		from.moveOut("a", own)
		switchOver(own.settings().Endpoints[0])
	},
	"tenant": func(r rig, from *arrival, switchOver func(string)) {
		next := r.arrival(1, nil)
		r.must(nil, next.start(from.allowMove("a"), false))
		next.awaitRevision(2)
		next.restart() // The session that promotes has seen neither a snapshot nor a change.
		next.promote()
		switchOver(next.root.Endpoints()[0])
	},
	"tenant that forwards": func(r rig, from *arrival, switchOver func(string)) {
		next := r.arrival(1, nil)
		r.must(nil, next.start(from.allowMove("a"), true))
		switchOver(next.root.Endpoints()[0])
		next.promote()
	},
}

func TestWaitersAndReadersCarryOnAcrossTwoMoves(t *testing.T) {
	for name, moveOn := range destinations {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
			r.must(nil, a.start(etcd.settings(), true))
			c := a.user
			idle := r.watching(c, "idle")
			var sessions [2]*concurrency.Session
			for i := range sessions {
				var err error
				sessions[i], err = concurrency.NewSession(c, concurrency.WithTTL(600))
				r.must(sessions[i], err)
				t.Cleanup(sessions[i].Orphan)
			}
			holder, locked := concurrency.NewMutex(sessions[0], "lock"), make(chan error, 1)
			r.must(nil, holder.Lock(r.ctx))
			go func() { locked <- concurrency.NewMutex(sessions[1], "lock").Lock(r.ctx) }()
			r.await("the waiter", func() bool { return len(r.listOf(c)) == 2 })
			last := r.fillQueue(c)
			want := r.numbers(etcd.Client, last, last)

			// The watchers share a stream, on which the marker's creation follows all progress notifications of the switch.
			a.promote()
			r.nextOf(idle)
			r.watching(c, "marker")
			a.restart()
			c.SetEndpoints(a.root.Endpoints()...)

			// The open stream stays until the move ends it. Its successor must not fetch a token here and show it to the
			// next cluster, which would reject it as etcd does.
			r.watching(c, "second marker")
			c.SetEndpoints("http://" + ports.Loopback(t))

			var there *clientv3.Client
			moveOn(r, a, func(endpoint string) {
				c.SetEndpoints(endpoint)
				there = a.as("a", endpoint)
			})
			r.wantAnswers("two moves", r.numbers(there, last, last), want)
			r.wantContinued(etcd.Client, there, last)
			r.must(there.Put(r.ctx, "idle", "at last"))
			if events := r.nextEvents(idle); len(events) != 1 {
				t.Errorf("the idle watcher got %v", events)
			}
			if len(locked) > 0 {
				t.Fatalf("the waiter has returned %v", <-locked)
			}
			r.must(there.Delete(r.ctx, holder.Key()))
			r.must(nil, deadline.Receive(t, locked))
		})
	}
}

// A follower asks where its source is compacted, and compacts its copy there.
func TestFollowerKeepsAsMuchOfACutoverAsItsTenant(t *testing.T) {
	for name, keyBytes := range map[string]int{"a small last change": 10, "a last change that the cutover lacks": 5 << 10} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			source, l, own := r.hawser(1, nil), r.lodger(), r.hawser(1, nil)
			r.writeFew(source.Client)
			last, err := source.Txn(r.ctx).Then(clientv3.OpPut(strings.Repeat("k", keyBytes), ""), clientv3.OpDelete("k/2")).Commit()
			r.must(last, err)
			l.fill(r.snapshotOf(source.Client), l.root.ActiveConnection())
			own.followTenant(l.allowMove("a"))

			compacted := func(c *clientv3.Client) int64 {
				return r.nextOf(c.Watch(asFollower(r.ctx), "k", clientv3.WithRev(1))).CompactRevision
			}
			oldest := compacted(l.user)
			if got := compacted(own.Client); got != oldest || oldest > last.Header.Revision+1 {
				t.Errorf("after the source's revision %d, the tenant is compacted at %d and its copy at %d", last.Header.Revision, oldest, got)
			}
			r.must(l.user.Get(asFollower(r.ctx), "k", clientv3.WithRev(oldest)))

			first, err := l.user.Put(r.ctx, "k/1", "own")
			r.must(first, err)
			outcome := func(c *clientv3.Client, from int64) string {
				got := r.nextOf(c.Watch(r.ctx, "k/", clientv3.WithPrefix(), clientv3.WithRev(from)))
				if got.CompactRevision != 0 {
					return "compacted"
				}
				return fmt.Sprint(got.Events[0].Type, describeKeys(got.Events[0].Kv))
			}
			for _, from := range []int64{last.Header.Revision - 1, last.Header.Revision, last.Header.Revision + 1} {
				if got, want := outcome(own.Client, from), outcome(l.user, from); got != want {
					t.Errorf("a watch from %d gets %s in the copy, and %s in the tenant", from, got, want)
				}
			}
			r.must(l.user.Compact(r.ctx, first.Header.Revision))
			r.await("the copy's compaction", func() bool {
				_, err := own.Get(r.ctx, "k", clientv3.WithRev(first.Header.Revision-1), clientv3.WithSerializable())
				return errors.Is(err, rpctypes.ErrCompacted)
			})
		})
	}
}
