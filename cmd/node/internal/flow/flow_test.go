package flow

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

const (
	value      = 16 << 10
	turnPeriod = time.Second
)

var replicas = map[uint64][]*rangepb.Replica{
	1: {{NodeId: 2}, {NodeId: 3}, {NodeId: 6, Learner: true}},
	2: {{NodeId: 4}, {NodeId: 5}},
}

// leader leads the ranges in replicas.
type leader struct {
	*Controller
	t                   *testing.T
	group               *background.Group
	uncongested         atomic.Bool
	delays              [7]atomic.Int64
	epoch               atomic.Uint64
	proceeded, rejected atomic.Int64
}

func withLeader(t *testing.T, test func(*leader)) {
	bubble.Test(t, func(t *testing.T) {
		l := &leader{t: t, group: background.NewGroup(background.System{})}
		l.Controller = New(Config{
			Congested: func() bool { return !l.uncongested.Load() },
			Delay:     func(node uint64) time.Duration { return time.Duration(l.delays[node].Load()) },
			Followers: func(id uint64) ([]*rangepb.Replica, uint64) {
				return replicas[id], l.epoch.Load()
			},
			MaxDelay: turnPeriod, MaxWait: 2 * time.Second, MaxBytes: 1000 * value,
		})
		l.Start(l.group)
		defer l.group.Wait()
		defer l.group.Stop()
		synctest.Wait()
		test(l)
	})
}

func (l *leader) delay(node int, d time.Duration) { l.delays[node].Store(int64(d)) }

func (l *leader) write(rangeID uint64, bytes int) {
	l.Admit(Write{RangeID: rangeID, Epoch: 1, Bytes: bytes, Proceed: func() { l.proceeded.Add(1) }, Reject: func() { l.rejected.Add(1) }})
}

// after advances the fake clock, and checks what was decided since its last call.
func (l *leader) after(d time.Duration, proceeded, rejected int64) {
	l.t.Helper()
	<-time.After(d)
	synctest.Wait()
	if p, r := l.proceeded.Swap(0), l.rejected.Swap(0); p != proceeded || r != rejected {
		l.t.Fatalf("%d writes proceeded and %d were rejected, want %d and %d", p, r, proceeded, rejected)
	}
}

func TestAWriteWaitsOnlyForItsOwnVoters(t *testing.T) {
	withLeader(t, func(l *leader) {
		l.delay(2, 2*targetDelay)
		l.write(1, value)
		l.after(time.Second, 0, 0)
		l.write(2, value)
		l.write(3, value) // led elsewhere
		l.after(0, 2, 0)
		l.delay(2, 0)
		l.after(interval, 1, 0)
	})
}

func TestEveryWaitEnds(t *testing.T) {
	for name, end := range map[string]func(*leader){
		"the follower hangs": func(l *leader) { l.delay(2, time.Second) },
		"the range splits":   func(l *leader) { l.epoch.Store(2) },
		"the link has room":  func(l *leader) { l.uncongested.Store(true) },
		"the node stops":     func(l *leader) { l.group.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, func(l *leader) {
				l.delay(2, 2*targetDelay)
				l.write(1, value)
				l.after(turnPeriod/2, 0, 0)
				end(l)
				l.after(interval, 1, 0)
			})
		})
	}
}

func TestWritesAreRejectedWhileTheQuorumIsBehind(t *testing.T) {
	withLeader(t, func(l *leader) {
		l.delay(2, time.Minute)
		l.delay(3, time.Minute)
		for range 1010 {
			l.write(1, value-overheadBytes)
		}
		l.write(1, 10)
		l.after(time.Second, 0, 10)
		l.after(time.Second, 0, 1001)
	})
}

func TestEarlierWaitsCountTowardsTheLimit(t *testing.T) {
	withLeader(t, func(l *leader) {
		l.delay(2, time.Minute)
		l.delay(3, time.Minute)
		for _, age := range []time.Duration{0, time.Second, time.Hour} {
			l.Admit(Write{RangeID: 1, Bytes: value, Age: age, Proceed: func() { l.proceeded.Add(1) }, Reject: func() { l.rejected.Add(1) }})
		}
		l.after(200*time.Millisecond, 0, 0)
		l.after(200*time.Millisecond, 0, 1)
		l.after(time.Second, 0, 1)
		l.after(time.Second, 0, 1)
	})
}

func TestASlowFollowerIsExcused(t *testing.T) {
	withLeader(t, func(l *leader) {
		l.delay(2, 2*targetDelay)
		for _, excused := range []time.Duration{minExcuse, 2 * minExcuse, 4 * minExcuse} {
			l.write(1, value)
			l.after(time.Second, 0, 0)
			l.uncongested.Store(true)
			l.after(interval, 1, 0)
			l.uncongested.Store(false)
			l.after(excused-time.Second, 0, 0)
			l.write(1, value)
			l.after(time.Second, 1, 0)
		}
	})
}

func TestAReplicaWithABacklogHasHalfOfTheTimeForAMinute(t *testing.T) {
	for _, nodes := range [][]int{{2}, {6}, {2, 6}} {
		withLeader(t, func(l *leader) {
			for _, node := range nodes {
				l.delay(node, time.Hour)
			}
			for range catchUpTime / turnPeriod {
				l.write(1, 10)
				l.write(2, 10)
				l.after(turnPeriod/2-interval, 1, 0)
				l.after(turnPeriod/2+interval, 1, 0)
			}
			l.after(turnPeriod, 0, 0)
			l.write(1, 10)
			l.after(0, 1, 0)
			l.after(maxExcuse, 0, 0)
			l.write(1, 10)
			l.after(0, 0, 0)
		})
	}
}

// A thousand clients write through a model of a link. A write reaches it after the round trip of its grant.
func TestALinkStaysFullWithAShortQueue(t *testing.T) {
	for _, perWrite := range []time.Duration{30 * time.Millisecond, 300 * time.Microsecond} {
		withLeader(t, func(l *leader) {
			const grant, warmUp, length = 50 * time.Millisecond, 40 * time.Second, 10 * time.Second
			var mu sync.Mutex
			var used, longest time.Duration
			freeAt, from := time.Now(), time.Now().Add(warmUp)
			var write func()
			send := func() {
				mu.Lock()
				defer mu.Unlock()
				queue := max(time.Until(freeAt), 0)
				freeAt = time.Now().Add(queue + perWrite)
				if time.Now().After(from) {
					used, longest = used+perWrite, max(longest, queue)
				}
				l.group.After(queue+perWrite, write)
			}
			write = func() {
				l.Admit(Write{RangeID: 1, Bytes: value, Proceed: func() { l.group.After(grant, send) }, Reject: func() { l.group.After(grant, write) }})
			}
			l.group.Every(5*time.Millisecond, func(*background.Task) {
				mu.Lock()
				defer mu.Unlock()
				l.delay(2, time.Until(freeAt))
				l.delay(3, time.Until(freeAt))
			})
			for range 1000 {
				write()
			}
			<-time.After(warmUp)
			for range length / (250 * time.Millisecond) {
				l.write(1, 10)
				l.after(250*time.Millisecond, 1, 0)
			}
			mu.Lock()
			defer mu.Unlock()
			if used < length*9/10 || longest > 4*targetDelay {
				t.Errorf("at %s a write, the link was used for %s of %s, with a queue of up to %s", perWrite, used, length, longest)
			}
		})
	}
}
