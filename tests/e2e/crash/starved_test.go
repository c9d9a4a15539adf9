package crash

import (
	"context"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// At the first start and after a power failure, all members dial each other at once.
func TestThirtyStarvedMembersRestartWithTLS(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	const members = 30
	ca := certificates.NewAuthority(t)
	pair := ca.Issue(t, "peer", nil)
	// Run waits with frequent requests, which would take the members' CPU time. So it starts only one.
	c := processes.Run(t, processes.Options{
		Binary: compat.ShippedBinary(t), Dir: testcluster.Dir(t), Members: 1, PeerTLS: true,
		Flags: []string{"--peer-cert-file", pair.Cert, "--peer-key-file", pair.Key, "--peer-trusted-ca-file", ca.File, "--peer-client-cert-auth"},
	})
	c.Members[0].Kill()
	check(t, c.Members[0].Wipe())
	for len(c.Members) < members {
		check(t, second(c.NewMember()))
	}

	startStarved(t, c.Members)
	writer := c.Client(t, c.Members[0])
	check(t, second(writer.Put(within(t), "written", "before")))
	check(t, writer.Close())
	for _, m := range c.Members {
		m.Kill()
	}

	startStarved(t, c.Members)
	got, err := c.Client(t, c.Members[members-1]).Get(within(t), "written")
	check(t, err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "before" {
		t.Errorf("after the restart: %v", got.Kvs)
	}
}

var connectedPeer = regexp.MustCompile(`"connected to peer","peer":"(\w+)"`)

// startStarved starts the members, and rations their CPU time until each has connected to all others. If they
// abandon and repeat their slow handshakes, no amount of it is enough, so the limit is on that and not on the
// clock. The ration is too small for a sequencer of so many members, so it ends before they must be ready.
func startStarved(t *testing.T, members []*processes.Member) {
	const budget = 6 * time.Second
	share := 0.02 // of a core, for each member
	if os.Getenv("HAWSER_MANY_MEMBERS") != "" {
		share = 0.01 // Even pings then wait for many seconds.
	}
	logged := map[*processes.Member]int{}
	for _, m := range members {
		check(t, m.Start())
		check(t, m.Pause())
		logged[m] = len(m.Log(math.MaxInt))
	}
	await := func(ctx context.Context, done func(log string) bool) (missing int) {
		waiting := slices.Clone(members)
		for poll := time.Tick(time.Second); len(waiting) > 0 && ctx.Err() == nil; <-poll {
			waiting = slices.DeleteFunc(waiting, func(m *processes.Member) bool { return done(m.Log(math.MaxInt)[logged[m]:]) })
		}
		return len(waiting)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()

	rationed, stop := context.WithCancel(ctx)
	var rationing sync.WaitGroup
	rationing.Go(func() {
		defer stop()
		began := time.Now()
		used := ration(rationed, t, members, share, budget)
		t.Logf("each member used %v of CPU time in %v", used, time.Since(began))
	})
	missing := await(rationed, func(log string) bool {
		peers := map[string]bool{}
		for _, match := range connectedPeer.FindAllStringSubmatch(log, -1) {
			peers[match[1]] = true
		}
		return len(peers) == len(members)-1
	})
	stop()
	rationing.Wait()
	if missing > 0 {
		t.Fatalf("%d members have not connected to all peers", missing)
	}

	for _, m := range members {
		check(t, m.Resume())
	}
	began := time.Now()
	if missing := await(ctx, func(log string) bool { return strings.Contains(log, "ready to serve client requests") }); missing > 0 {
		t.Fatalf("%d members are not ready", missing)
	}
	t.Logf("all were ready %v later", time.Since(began))
}

// ration keeps each member paused while it has had more than its share of a core. It returns their mean
// CPU time, when ctx ends or that exceeds the budget. The members must be paused at the start.
func ration(ctx context.Context, t *testing.T, members []*processes.Member, share float64, budget time.Duration) (mean time.Duration) {
	began := time.Now()
	running := make([]bool, len(members))
	for tick := time.Tick(4 * time.Millisecond); ctx.Err() == nil && mean <= budget; <-tick {
		allowed := time.Duration(share * float64(time.Since(began)))
		mean = 0
		for i, m := range members {
			used, err := processes.CPUTime(m.Pid())
			switch {
			case err != nil:
			case running[i] && used >= allowed:
				err = m.Pause()
			case !running[i] && used < allowed:
				err = m.Resume()
			}
			if err != nil {
				t.Errorf("%s: %v", m.Name, err)
				return mean
			}
			running[i] = used < allowed
			mean += used / time.Duration(len(members))
		}
	}
	return mean
}
