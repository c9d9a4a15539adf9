package compat

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// leaseSides starts a real etcd and the target with a few ranges.
func leaseSides(t *testing.T, target Target) [2]*side {
	servers := [2]Server{Etcd{}.Start(t), target.Start(t)}
	if err := servers[1].Split(deadline.Context(t), [][]byte{[]byte("e"), []byte("l/m"), []byte("x")}); err != nil {
		t.Fatal(err)
	}
	var sides [2]*side
	for i, server := range servers {
		s, err := newSide([2]string{"etcd", target.Name()}[i], server, answerWithin)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.close)
		sides[i] = s
	}
	return sides
}

// compareSides wants two reports to be equal, line by line.
func compareSides(t *testing.T, reports [2][]string) {
	t.Helper()
	for i := range max(len(reports[0]), len(reports[1])) {
		var lines [2]string
		for side := range reports {
			if i < len(reports[side]) {
				lines[side] = reports[side][i]
			}
		}
		if lines[0] != lines[1] {
			t.Errorf("etcd:   %s\nhawser: %s", lines[0], lines[1])
		}
	}
}

// TestLeasesExpireInEtcdsOrder: leases of different TTLs expire in the same order, each with
// its keys in one revision, and one that is renewed after the others. Times are not
// compared: a lease lives for its TTL at least, that is all.
func TestLeasesExpireInEtcdsOrder(t *testing.T) { compareLeaseExpiry(t, ReadSettings(t).Target) }

func compareLeaseExpiry(t *testing.T, target Target) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	var reports [2][]string
	sides := leaseSides(t, target)
	t.Run("side by side", func(t *testing.T) {
		for i, s := range sides {
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				reports[i] = watchLeasesExpire(t, s)
			})
		}
	})
	compareSides(t, reports)
}

// watchLeasesExpire grants leases, one of which it renews until the keys of the others are gone,
// and returns what a watch tells of their ends.
func watchLeasesExpire(t *testing.T, s *side) (report []string) {
	do := func(op Op) proto.Message {
		t.Helper()
		a := s.call(t.Context(), op)
		if a.text != "" {
			t.Fatalf("%s: %s", op, a)
		}
		return a.message
	}
	began := time.Now()
	granted := map[int64]int64{}
	// -5 is raised to 2. The others live for seconds, and those that expire are granted in the
	// order of their ends, so that a machine that stands still meanwhile changes nothing.
	const kept = 4
	for _, l := range []struct{ id, ttl int64 }{{5, -5}, {kept, 4}, {1, 5}, {2, 7}, {3, 9}} {
		granted[l.id] = do(Op{Kind: LeaseGrant, Request: &pb.LeaseGrantRequest{ID: l.id, TTL: l.ttl}}).(*pb.LeaseGrantResponse).TTL
		report = append(report, fmt.Sprintf("lease %d lives for %d s", l.id, granted[l.id]))
	}
	of := map[string]int64{} // the lease of each key
	put := func(key string, lease int64) {
		of[key] = lease
		do(Op{Kind: Put, Request: &pb.PutRequest{Key: []byte(key), Lease: lease}})
	}
	for _, key := range []string{"z", "a", "l/x"} {
		put(key+"1", 1)
		put(key+"2", 2)
		put(key+"3", 3)
	}
	put("kept", kept)
	put("a3", 2) // changes its lease
	stream, err := s.watch.Watch(deadline.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(createRequest(&pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}})); err != nil {
		t.Fatal(err)
	}
	stop := s.renewUntil(t.Context(), kept)
	defer stop()
	for events := 0; events < len(of); {
		if events == len(of)-1 {
			stop()
		}
		resp, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		revision := int64(0)
		for _, ev := range resp.Events {
			events++
			if revision != ev.Kv.ModRevision {
				revision = ev.Kv.ModRevision
				report = append(report, "a revision deletes")
			}
			report = append(report, string(ev.Kv.Key))
			if lived := time.Since(began); lived < time.Duration(granted[of[string(ev.Kv.Key)]])*time.Second {
				t.Errorf("%s was deleted after %v", ev.Kv.Key, lived)
			}
			if ev.Type != mvccpb.Event_DELETE {
				t.Errorf("%v", ev)
			}
		}
	}
	return report
}

// renewUntil renews a lease until stop is called, which waits for the last renewal.
func (s *side) renewUntil(ctx context.Context, lease int64) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		tick := time.NewTicker(300 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				s.call(ctx, Op{Kind: LeaseKeepAlive, Request: &pb.LeaseKeepAliveRequest{ID: lease}})
			}
		}
	})
	return func() {
		cancel()
		renewing.Wait()
	}
}

// TestLocksAndElectionsAreEtcds asks both the same of the Lock and Election services.
func TestLocksAndElectionsAreEtcds(t *testing.T) { compareLocksAndElections(t, ReadSettings(t).Target) }

func compareLocksAndElections(t *testing.T, target Target) {
	t.Parallel()
	var reports [2][]string
	for i, s := range leaseSides(t, target) {
		ctx, cancel := context.WithTimeout(t.Context(), answerWithin)
		defer cancel()
		locks, elections := lpb.NewLockClient(s.conn), epb.NewElectionClient(s.conn)
		say := func(what string, m proto.Message, err error) {
			text := fmt.Sprintf("%s: %s %q", what, status.Code(err), status.Convert(err).Message())
			if err == nil {
				text = fmt.Sprintf("%s: %s", what, local.ReplaceAllString(prototext.MarshalOptions{}.Format(m), "${1}x"))
				text = strings.Join(strings.Fields(text), " ")
			}
			reports[i] = append(reports[i], text)
		}
		for id := range int64(3) {
			if a := s.call(ctx, Op{Kind: LeaseGrant, Request: &pb.LeaseGrantRequest{ID: id + 1, TTL: 600}}); a.text != "" {
				t.Fatal(a)
			}
		}
		lock := func(what string, r *lpb.LockRequest) {
			resp, err := locks.Lock(ctx, r)
			say(what, resp, err)
		}
		lock("lock", &lpb.LockRequest{Name: []byte("l"), Lease: 1})
		lock("lock again under the lease", &lpb.LockRequest{Name: []byte("l"), Lease: 1})
		lock("lock without a name", &lpb.LockRequest{Lease: 2})
		lock("lock under no such lease", &lpb.LockRequest{Name: []byte("l"), Lease: 99})
		lock("lock under a negative lease", &lpb.LockRequest{Name: []byte("l"), Lease: -7})
		unlocked, err := locks.Unlock(ctx, &lpb.UnlockRequest{Key: []byte("l/1")})
		say("unlock", unlocked, err)
		unlocked, err = locks.Unlock(ctx, &lpb.UnlockRequest{Key: []byte("l/1")})
		say("unlock again", unlocked, err)
		unlocked, err = locks.Unlock(ctx, &lpb.UnlockRequest{})
		say("unlock without a key", unlocked, err)
		lock("lock by the next", &lpb.LockRequest{Name: []byte("l"), Lease: 2})

		leader := func(what, name string) {
			resp, err := elections.Leader(ctx, &epb.LeaderRequest{Name: []byte(name)})
			say(what, resp, err)
		}
		leader("no leader", "e")
		first, err := elections.Campaign(ctx, &epb.CampaignRequest{Name: []byte("e"), Lease: 1, Value: []byte("one")})
		say("campaign", first, err)
		again, err := elections.Campaign(ctx, &epb.CampaignRequest{Name: []byte("e"), Lease: 1, Value: []byte("other")})
		say("campaign again", again, err)
		leader("leader", "e")
		proclaim := func(what string, l *epb.LeaderKey) {
			resp, err := elections.Proclaim(ctx, &epb.ProclaimRequest{Leader: l, Value: []byte("more")})
			say(what, resp, err)
		}
		resign := func(what string, l *epb.LeaderKey) {
			resp, err := elections.Resign(ctx, &epb.ResignRequest{Leader: l})
			say(what, resp, err)
		}
		proclaim("proclaim", first.GetLeader())
		proclaim("proclaim without a leader", nil)
		proclaim("proclaim of another", &epb.LeaderKey{Name: []byte("e"), Key: []byte("e/77"), Rev: 3, Lease: 2})
		leader("leader", "e")
		failed, err := elections.Campaign(ctx, &epb.CampaignRequest{Name: []byte("e"), Lease: 99, Value: []byte("x")})
		say("campaign under no such lease", failed, err)
		resign("resign without a leader", nil)
		resign("resign of another", &epb.LeaderKey{Name: []byte("e"), Key: []byte("e/1"), Rev: 1, Lease: 1})
		resign("resign", first.GetLeader())
		resign("resign again", first.GetLeader())
		leader("no leader any more", "e")
		left := s.call(ctx, Op{Kind: Range, Request: &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}})
		say("what is left", mask(left.message), nil)
	}
	compareSides(t, reports)
}

// local are the fields of a header that are the server's own.
var local = regexp.MustCompile(`((?:cluster_id|member_id|raft_term):\s*)\d+`)

// ctlLeaseScript are commands about leases and locks; @LEASE@ is a lease that each side has
// granted, whose id stands for itself in what is compared.
var ctlLeaseScript = []ctlCommand{
	{args: []string{"put", "l/a", "1", "--lease=@LEASE@"}},
	{args: []string{"put", "x/a", "1", "--lease=@LEASE@"}},
	{args: []string{"put", "x/b", "1", "--lease=@LEASE@"}},
	{args: []string{"put", "x/b", "2", "--ignore-lease"}},
	{args: []string{"put", "x/c", "1"}},
	{args: []string{"lease", "timetolive", "@LEASE@"}},
	{args: []string{"lease", "timetolive", "@LEASE@", "--keys"}},
	{args: []string{"lease", "keep-alive", "--once", "@LEASE@"}},
	{args: []string{"lease", "list"}},
	{args: []string{"lease", "revoke", "@LEASE@"}},
	{args: []string{"lease", "revoke", "@LEASE@"}},
	{args: []string{"lease", "timetolive", "@LEASE@"}},
	{args: []string{"lease", "keep-alive", "--once", "@LEASE@"}},
	{args: []string{"lease", "list"}},
	{args: []string{"get", "", "--prefix"}},
	{args: []string{"put", "x/b", "1", "--lease=@LEASE@"}},
	{args: []string{"lease", "grant", "9000000001"}},
	{args: []string{"lease", "grant", "abc"}},
	{args: []string{"lease", "revoke", "0"}},
	{args: []string{"lock", "l/lock", "echo", "held"}},
	{args: []string{"lock", "--ttl=5", "l/lock", "--", "sh", "-c", "exit 3"}},
	{args: []string{"get", "l/lock", "--prefix"}},
}

var (
	ctlGranted   = regexp.MustCompile(`lease ([0-9a-f]+) granted with TTL\(500s\)`)
	ctlRemaining = regexp.MustCompile(`remaining\(\d+s\)`)
)

// TestEtcdctlOnLeases runs etcdctl's lease and lock commands against both.
func TestEtcdctlOnLeases(t *testing.T) {
	t.Parallel()
	settings := ReadSettings(t)
	var reports [2][]string
	for i, server := range []Server{Etcd{}.Start(t), settings.Target.Start(t)} {
		if err := server.Split(deadline.Context(t), [][]byte{[]byte("l/b"), []byte("x/b")}); err != nil {
			t.Fatal(err)
		}
		c := newCtl(t, server)
		granted := c.run(t.Context(), ctlCommand{args: []string{"lease", "grant", "500"}})
		id := ctlGranted.FindStringSubmatch(granted.stdout)
		if id == nil {
			t.Fatalf("%q, %q", granted.stdout, granted.stderr)
		}
		for _, command := range ctlLeaseScript {
			for n, arg := range command.args {
				if strings.Contains(arg, "@LEASE@") {
					command.args = slices.Clone(command.args)
					command.args[n] = strings.Replace(arg, "@LEASE@", id[1], 1)
				}
			}
			out := c.run(t.Context(), command)
			text := fmt.Sprintf("%s: exit %d\n%s\n%s", command, out.exitCode, out.stdout, ctlError.FindString(out.stderr))
			text = ctlRemaining.ReplaceAllString(strings.ReplaceAll(text, id[1], "LEASE"), "remaining(some)")
			// etcd tells them in any order.
			text = ctlAttached.ReplaceAllStringFunc(text, func(keys string) string {
				some := strings.Fields(strings.Trim(keys, "[]"))
				slices.Sort(some)
				return fmt.Sprint(some)
			})
			reports[i] = append(reports[i], text)
		}
	}
	compareSides(t, reports)
}

// ctlAttached are the keys of a lease.
var ctlAttached = regexp.MustCompile(`\[[^\]]*\]`)

// ctlError is the error of a command; what else etcdctl writes beside it is its client's log.
var ctlError = regexp.MustCompile(`(?m)^Error: .*$`)
