package upgrade

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/silence"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestDroppedConnectionsAreReplaced silences the connections of three members and a proxy, one at a
// time, while n1 runs this release or the one before. Each session must move to a new connection,
// which it can do only before gRPC's keepalive ends it.
func TestDroppedConnectionsAreReplaced(t *testing.T) {
	t.Run("this release", func(t *testing.T) {
		c := startSilenceable(t, compat.HawserBinary(t))
		conns := c.awaitLinks(9, func(silence.Hello) bool { return true })
		if testing.Short() {
			conns = []*silence.Conn{conns[0], conns[len(conns)-1]} // a member's and the proxy's
		}
		c.dropEach(conns)
	})
	for _, commit := range []string{latestRelease} {
		t.Run(commit, func(t *testing.T) {
			c := startSilenceable(t, releasedBinary(t, commit))
			status, err := c.clients[0].Status(deadline.Context(t), c.Members[0].ClientURL())
			if err != nil {
				t.Fatal(err)
			}
			c.dropEach(c.awaitLinks(3, func(h silence.Hello) bool { return h.To == status.Header.MemberId }))
		})
	}
}

// silenceable is a cluster whose peer connections pass through a box. Each server has a client and a watch.
type silenceable struct {
	// poll paces the loops that call serve until a condition holds.
	poll <-chan time.Time
	*processes.Cluster
	t       *testing.T
	box     silence.Box
	clients []*clientv3.Client
	watches []clientv3.WatchChan
}

// startSilenceable founds a cluster with one binary, and upgrades all members but n1 to this release.
func startSilenceable(t *testing.T, binaryOfN1 string) *silenceable {
	c, dir := &silenceable{poll: time.Tick(100 * time.Millisecond), t: t}, t.TempDir()
	t.Cleanup(c.box.Close)
	launcher := filepath.Join(dir, "hawser")
	check(t, os.Symlink(binaryOfN1, launcher))
	c.Cluster = processes.Run(t, processes.Options{Binary: launcher, Dir: dir, WrapPeer: c.box.Wrap})
	if current := compat.HawserBinary(t); binaryOfN1 != current {
		testcluster.Wait(t, func() string { return "the founders' cluster version" }, func() bool {
			out, _ := command(t, binaryOfN1, "upgrade", "status", "--endpoints", c.Members[0].Client)
			return strings.Contains(out, "nothing to finish")
		})
		check(t, errors.Join(os.Remove(launcher), os.Symlink(current, launcher)))
		for _, m := range c.Members[1:] {
			check(t, m.Terminate(deadline.Context(t)))
			check(t, m.Start())
			check(t, c.Await(t.Context(), m))
		}
	}
	if _, err := c.StartProxy(deadline.Context(t)); err != nil {
		t.Fatal(err)
	}
	for _, m := range slices.Concat(c.Members, c.Proxies) {
		client := c.Client(t, m)
		c.clients, c.watches = append(c.clients, client), append(c.watches, client.Watch(t.Context(), "k", clientv3.WithRev(1)))
	}
	c.serve()
	return c
}

// sessions returns the working connections that carry a session and match.
func (c *silenceable) sessions(match func(silence.Hello) bool) []*silence.Conn {
	return slices.DeleteFunc(c.box.Conns(), func(conn *silence.Conn) bool {
		return !conn.Works() || !conn.Hello().CarriesSession() || !match(conn.Hello())
	})
}

// awaitLinks returns the first matching session of so many pairs of servers. A later one is for
// snapshots, and stays unused.
func (c *silenceable) awaitLinks(want int, match func(silence.Hello) bool) []*silence.Conn {
	for began := time.Now(); ; c.serve() {
		pairs := map[[2]uint64]int{}
		conns := c.sessions(func(h silence.Hello) bool {
			pair := [2]uint64{h.From, h.To}
			pairs[pair]++
			return pairs[pair] == 1 && h.Cluster != 0 && match(h)
		})
		if len(conns) == want {
			return conns
		} else if time.Since(began) > patience {
			c.t.Fatalf("%d sessions, want %d", len(conns), want)
		}
	}
}

// dropEach silences each session's connection in turn, and waits for its successor.
func (c *silenceable) dropEach(conns []*silence.Conn) {
	for i, conn := range conns {
		h, direction := conn.Hello(), silence.Directions[i%len(silence.Directions)]
		same := func(other silence.Hello) bool { return other.Session == h.Session }
		for _, carrier := range c.sessions(same) {
			carrier.Drop(direction)
		}
		var slowest time.Duration
		began := time.Now()
		for len(c.sessions(same)) == 0 {
			if slowest = max(slowest, c.serve()); time.Since(began) > patience {
				c.t.Fatalf("the session from %x to %x has not moved; clients waited for up to %v", h.From, h.To, slowest)
			}
		}
		c.t.Logf("%x to %x, dropped %v: replaced after %v; clients waited for up to %v", h.From, h.To, direction, time.Since(began), max(slowest, c.serve()))
	}
	moves := slices.DeleteFunc(c.box.Conns(), func(conn *silence.Conn) bool { return conn.Hello().Carrier == 0 })
	c.t.Logf("%d drops caused %d moves", len(conns), len(moves))
	if !slices.ContainsFunc(slices.Concat(c.Members, c.Proxies), func(m *processes.Member) bool { return strings.Contains(m.Log(1<<20), "has stalled") }) {
		c.t.Error("no server has logged a stalled connection")
	}
}

// serve has each server take a put and report it to its watch, and returns how long that took.
func (c *silenceable) serve() time.Duration {
	<-c.poll
	began := time.Now()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	for i, client := range c.clients {
		put, err := client.Put(ctx, "k", "v")
		for ; err != nil; put, err = client.Put(ctx, "k", "v") {
			if c.t.Logf("put on server %d: %v", i+1, err); ctx.Err() != nil {
				c.t.FailNow()
			}
			<-c.poll
		}
		for seen := int64(0); seen < put.Header.Revision; {
			r := deadline.Receive(c.t, c.watches[i])
			if len(r.Events) == 0 {
				c.t.Fatalf("the watch on server %d has ended: %v", i+1, r.Err())
			}
			seen = r.Events[len(r.Events)-1].Kv.ModRevision
		}
	}
	return time.Since(began)
}
