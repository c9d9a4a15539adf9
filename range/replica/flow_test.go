package replica

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

const (
	value      = 16 << 10
	turnPeriod = time.Second
)

var replicas = map[uint64][]*rangepb.Replica{
	1: {{NodeId: 1}, {NodeId: 2}, {NodeId: 3}, {NodeId: 6, Learner: true}},
	2: {{NodeId: 1}, {NodeId: 4}, {NodeId: 5}},
	3: {{NodeId: 1}},
}

// flowLeader leads the ranges in replicas, and holds their writes as a replica does.
type flowLeader struct {
	FlowController
	t           *testing.T
	group       *background.Group
	uncongested atomic.Bool
	delays      [7]atomic.Int64
	proceeded   atomic.Int64

	heldMu sync.Mutex
	held   [4][Lanes][]write
}

type write struct {
	bytes   int
	proceed func()
}

func (l *flowLeader) allows(rangeID uint64, w write, waited bool) bool {
	return l.Allows(&rangepb.RangeDescriptor{RangeId: rangeID, Replicas: replicas[rangeID]}, w.bytes, waited)
}

func (l *flowLeader) submit(rangeID uint64, w write) {
	l.heldMu.Lock()
	defer l.heldMu.Unlock()
	if lane := &l.held[rangeID][LaneOf(w.bytes)]; len(*lane) > 0 || !l.allows(rangeID, w, false) {
		*lane = append(*lane, w)
		return
	}
	w.proceed()
}

func (l *flowLeader) release(rangeID uint64) {
	l.heldMu.Lock()
	defer l.heldMu.Unlock()
	for i := range Lanes {
		for lane := &l.held[rangeID][i]; len(*lane) > 0 && l.allows(rangeID, (*lane)[0], true); *lane = (*lane)[1:] {
			(*lane)[0].proceed()
		}
	}
}

func withLeader(t *testing.T, test func(*flowLeader)) {
	bubble.Test(t, func(t *testing.T) {
		l := &flowLeader{t: t, group: background.NewGroup(background.System{})}
		l.Start(l.group, FlowConfig{
			NodeID: 1, MaxDelay: turnPeriod, Wake: l.release,
			LinkFull: func() bool { return !l.uncongested.Load() },
			Delay:    func(node uint64) time.Duration { return time.Duration(l.delays[node].Load()) },
		})
		defer l.group.Wait()
		defer l.group.Stop()
		synctest.Wait()
		test(l)
	})
}

func (l *flowLeader) delay(node int, d time.Duration) { l.delays[node].Store(int64(d)) }

func (l *flowLeader) write(rangeID uint64, bytes int) {
	l.submit(rangeID, write{bytes, func() { l.proceeded.Add(1) }})
}

// after advances the fake clock, and checks how many writes have proceeded since its last call.
func (l *flowLeader) after(d time.Duration, proceeded int64) {
	l.t.Helper()
	<-time.After(d)
	synctest.Wait()
	if p := l.proceeded.Swap(0); p != proceeded {
		l.t.Fatalf("%d writes proceeded, want %d", p, proceeded)
	}
}

func TestAWriteWaitsOnlyForItsOwnVoters(t *testing.T) {
	withLeader(t, func(l *flowLeader) {
		l.delay(2, 2*targetDelay)
		l.write(1, value)
		l.after(time.Second, 0)
		l.write(2, value)
		l.write(3, value) // It has no copies.
		l.after(0, 2)
		l.delay(2, 0)
		l.after(interval, 1)
	})
}

func TestEveryWaitEnds(t *testing.T) {
	for name, end := range map[string]func(*flowLeader){
		"the follower hangs": func(l *flowLeader) { l.delay(2, time.Second) },
		"the link has room":  func(l *flowLeader) { l.uncongested.Store(true) },
		"the node stops":     func(l *flowLeader) { l.group.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, func(l *flowLeader) {
				l.delay(2, 2*targetDelay)
				l.write(1, value)
				l.after(turnPeriod/2, 0)
				end(l)
				l.after(interval, 1)
			})
		})
	}
}

func TestWritesWaitWhileTheQuorumIsBehind(t *testing.T) {
	withLeader(t, func(l *flowLeader) {
		l.delay(2, time.Minute)
		l.delay(3, time.Minute)
		l.write(1, value)
		l.write(1, 10)
		l.after(2*catchUpTime, 0)
	})
}

func TestBusyRangesTakeTurns(t *testing.T) {
	withLeader(t, func(l *flowLeader) {
		var served [3]atomic.Int64
		l.delay(2, 2*targetDelay)
		l.delay(4, 2*targetDelay)
		for i := range uint64(2000) {
			l.submit(1+i%2, write{value, func() { served[1+i%2].Add(1) }})
		}
		l.delay(2, 0)
		l.delay(4, 0)
		l.after(2*time.Second, 0)
		if a, b := served[1].Load(), served[2].Load(); min(a, b)*2 < max(a, b) || a == 0 || a+b == 2000 {
			t.Errorf("the ranges have served %d and %d writes", a, b)
		}
	})
}

func TestASlowFollowerIsExcused(t *testing.T) {
	withLeader(t, func(l *flowLeader) {
		l.delay(2, 2*targetDelay)
		for _, excused := range []time.Duration{minExcuse, 2 * minExcuse, 4 * minExcuse} {
			l.write(1, value)
			l.after(time.Second, 0)
			l.uncongested.Store(true)
			l.after(interval, 1)
			l.uncongested.Store(false)
			l.after(excused-time.Second, 0)
			l.write(1, value)
			l.after(time.Second, 1)
		}
	})
}

func TestAReplicaWithABacklogHasHalfOfTheTimeForAMinute(t *testing.T) {
	for _, nodes := range [][]int{{2}, {6}, {2, 6}} {
		withLeader(t, func(l *flowLeader) {
			for _, node := range nodes {
				l.delay(node, time.Hour)
			}
			for range catchUpTime / turnPeriod {
				l.write(1, 10)
				l.write(2, 10)
				l.after(turnPeriod/2-interval, 1)
				l.after(turnPeriod/2+interval, 1)
			}
			l.after(turnPeriod, 0)
			l.write(1, 10)
			l.after(0, 1)
			l.after(maxExcuse, 0)
			l.write(1, 10)
			l.after(0, 0)
		})
	}
}

// A thousand clients write through a model of a link. A write reaches it after the round trip of its grant.
func TestALinkStaysFullWithAShortQueue(t *testing.T) {
	for _, perWrite := range []time.Duration{30 * time.Millisecond, 300 * time.Microsecond} {
		withLeader(t, func(l *flowLeader) {
			const grant, warmUp, length = 50 * time.Millisecond, 40 * time.Second, 10 * time.Second
			var mu sync.Mutex
			var used, longest time.Duration
			freeAt, from := time.Now(), time.Now().Add(warmUp)
			var next func()
			send := func() {
				mu.Lock()
				defer mu.Unlock()
				queue := max(time.Until(freeAt), 0)
				freeAt = time.Now().Add(queue + perWrite)
				if time.Now().After(from) {
					used, longest = used+perWrite, max(longest, queue)
				}
				l.group.After(queue+perWrite, next)
			}
			next = func() { l.submit(1, write{value, func() { l.group.After(grant, send) }}) }
			l.group.Every(5*time.Millisecond, func(*background.Task) {
				mu.Lock()
				defer mu.Unlock()
				l.delay(2, time.Until(freeAt))
				l.delay(3, time.Until(freeAt))
			})
			for range 1000 {
				next()
			}
			<-time.After(warmUp)
			for range length / (250 * time.Millisecond) {
				l.write(1, 10)
				l.after(250*time.Millisecond, 1)
			}
			mu.Lock()
			defer mu.Unlock()
			if used < length*9/10 || longest > 4*targetDelay {
				t.Errorf("at %s a write, the link was used for %s of %s, with a queue of up to %s", perWrite, used, length, longest)
			}
		})
	}
}

func TestThePaceRisesAlthoughLeadersAskLate(t *testing.T) {
	var p pace
	now, proceeded := time.Unix(1e9, 0), 0
	for range 50 {
		now, proceeded = now.Add(5*interval), 0
		for p.refill(now); p.take(now, value, true); {
			proceeded++
		}
	}
	if proceeded < 100 {
		t.Errorf("after five seconds, %d writes proceed in an interval", proceeded)
	}
}
