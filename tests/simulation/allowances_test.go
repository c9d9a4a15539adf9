package simulation

import (
	"strings"
	"testing"
	"time"
)

// This file tests the situations that the harness must survive or excuse, and that it excuses no more than those.

func TestARevokeThatEndsWithItsProxyAsksThatProxyNothing(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1})
	w.awaitVersion(t)
	w.placeSequencer(t, w.nodes[0])
	n, answered := w.awaitProxy(t), false
	seenToEnd := &simLease{id: 1, over: true}
	seenToEnd.revoke(n, func() { answered = true })
	n.crashProxy(time.Hour)
	w.pass(t, time.Second)
	if !answered {
		t.Error("the revoke did not end with its proxy")
	}
}

func TestAReadErrorBeforeTheFirstCutEndsNoWatcher(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1})
	n := w.nodes[0]
	n.disk.reads.happened.Store(true)
	must(t, n.core.Ranges.MarkCorrupt(1, 1, 1))
	w.until(t, time.Second, "the replica's stop", func() bool { return n.core.Ranges.Damaged.Has(1) })
	if n.core.Router.Directory() != nil {
		t.Fatal("the node has had a cut")
	}
	if n.lostOnlyReplica() {
		t.Error("the node has lost a range's only replica")
	}
}

func TestWithoutFaultsOnlyASlowedRemoteFeedMayStallAWatcher(t *testing.T) {
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: viaProxy})
	w, proxy, member := m.w, m.node, m.w.nodes[0]
	proxy.watchKeys(t, "a", "", 0)
	w.until(t, time.Second, "a feed", func() bool { return proxy.front().Keyspace.Feeds.Count() > 0 })
	slowed := &thresholds{feedWindowBytes: 256, feedWindowDelay: tickInterval}
	for name, c := range map[string]struct {
		server     *simNode
		thresholds *thresholds
		may        bool
	}{
		"a slowed feed":           {proxy, slowed, true},
		"local ranges":            {member, slowed, false},
		"a window without delays": {proxy, &thresholds{feedWindowBytes: 256}, false},
		"the product's sizes":     {proxy, nil, false},
	} {
		w.opt.thresholds = c.thresholds
		watcher := &simWatch{c: &simClient{w: w}, node: c.server}
		if may := watcher.mayStall(); may != c.may {
			t.Errorf("%s: may stall: %t", name, may)
		}
	}
}

func TestOnlyAFollowerWithTinyBatchesGetsMoreTimeForAStage(t *testing.T) {
	limits := map[int]time.Duration{tinyBatchChanges: 4 * stageTime, 64: stageTime, 0: stageTime}
	for seed := uint64(0); seed < 9; seed += 3 {
		w := &world{opt: Options{Seed: seed}}
		if w.followerSlowdown() != 1 {
			t.Errorf("seed %d: a world without a follower gets more time", seed)
		}
		w.following = &following{}
		if limit := stageTime * w.followerSlowdown(); limit != limits[w.batchChanges()] {
			t.Errorf("batches of %d changes get %v", w.batchChanges(), limit)
		}
	}
}

func TestAStageThatNeverEndsFails(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Shards: 1})
	err := w.stage("nothing", func() bool { return false })
	if err == nil || !strings.Contains(err.Error(), "not within "+stageTime.String()) || w.timed {
		t.Errorf("%v; the source is still slowed: %t", err, w.timed)
	}
}

func TestAFollowerMayHaltOnlyWhileASourceIsRestored(t *testing.T) {
	const halt = "stopped following and forwarding"
	steady, restored := &source{}, &source{restore: &sourceRestore{}}
	for name, c := range map[string]struct {
		ofCluster, ofTenant *source
		message             string
		expected            bool
	}{
		"the cluster's source": {restored, steady, halt, true},
		"the tenant's source":  {steady, restored, halt, true},
		"neither":              {steady, steady, halt, false},
		"another error":        {restored, restored, "failed to apply", false},
	} {
		w := &world{following: &following{source: c.ofCluster}, guest: &guest{}}
		w.guest.arrival.source = c.ofTenant
		if expected := w.expectsHalt(c.message); expected != c.expected {
			t.Errorf("%s: expected: %t", name, expected)
		}
	}
}
