package availability

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// monitored is five nodes with monitors, and an election timeout of a second. Range 1 is on nodes 1 to 3.
type monitored struct {
	sync.Mutex
	survey    Survey
	sequencer uint64
	waiting   bool
	messages  int
	excused   map[uint64][]uint64

	monitors map[uint64]*Monitor
	logs     map[uint64]*observer.ObservedLogs
}

func locked[T any](c *monitored, f func() T) T {
	c.Lock()
	defer c.Unlock()
	return f()
}

func startMonitors(t *testing.T) *monitored {
	c := &monitored{
		survey: healthy(5, []uint64{1, 2, 3}), sequencer: 5,
		excused: map[uint64][]uint64{}, monitors: map[uint64]*Monitor{}, logs: map[uint64]*observer.ObservedLogs{},
	}
	g := background.NewGroup(background.System{})
	t.Cleanup(func() { g.Stop(); g.Wait() })
	for node := uint64(3); node <= 5; node++ {
		core, logs := observer.New(zap.InfoLevel)
		c.logs[node], c.monitors[node] = logs, NewMonitor(MonitorConfig{
			NodeID: node, ElectionTimeout: time.Second, Logger: zap.New(core), HasPeers: func() bool { return true },
			Restraint: func() int { return 1 },
			Sequencer: func() (uint64, bool) {
				sequencer := locked(c, func() uint64 { return c.sequencer })
				return sequencer, sequencer != 0
			},
			Impaired: func() bool { return locked(c, func() bool { return len(c.survey.Loads) < 5 }) },
			Waiting:  func() bool { return locked(c, func() bool { return c.waiting && node == 3 }) },
			Survey: func(_ time.Duration, done func(Survey)) func() {
				done(locked(c, func() Survey { c.messages += 4; return c.survey }))
				return nil
			},
			Ask: func(to uint64, _ time.Duration, done func(*placementpb.OutagesResponse, error)) func() {
				locked(c, func() int { c.messages++; return 0 })
				if resp := c.monitors[to].Answer(node); resp != nil {
					done(resp, nil)
				} else {
					done(nil, errors.New("no recent survey"))
				}
				return nil
			},
			Excuse: func(ranges []uint64) { locked(c, func() int { c.excused[node] = ranges; return 0 }) },
		})
	}
	for _, m := range c.monitors {
		m.Start(g)
	}
	<-time.After(time.Millisecond) // so that no step of the test coincides with a monitor's
	return c
}

// pass replaces the state of the cluster, and lets time pass.
func (c *monitored) pass(d time.Duration, sequencer uint64, waiting bool, changes ...change) {
	c.Lock()
	c.survey, c.sequencer, c.waiting = healthy(5, []uint64{1, 2, 3}), sequencer, waiting
	for _, change := range changes {
		change(&c.survey)
	}
	c.Unlock()
	<-time.After(d)
	synctest.Wait()
}

func (c *monitored) wantLog(t *testing.T, node uint64, want ...string) {
	t.Helper()
	var got []string
	for _, e := range c.logs[node].TakeAll() {
		got = append(got, e.Message+": "+e.ContextMap()["reason"].(string))
	}
	if !slices.Equal(got, want) {
		t.Errorf("node %d logs %q, want %q", node, got, want)
	}
}

func TestOutageIsLoggedWhenItChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMonitors(t)
		if c.pass(time.Hour, 5, false); c.messages != 0 {
			t.Errorf("%d messages while all is well", c.messages)
		}
		c.pass(time.Second, 5, false, down(1, 2))
		c.pass(time.Minute, 5, false)
		c.wantLog(t, 5)

		c.pass(time.Hour, 5, false, down(1, 2))
		c.wantLog(t, 5, "outage detected: nodes-down")
		c.wantLog(t, 4)
		if o := c.monitors[5].Outages(); len(o) != 1 || o[0].Reason != NodesDown {
			t.Errorf("outages: %+v", o)
		}
		for range 10 {
			c.pass(time.Second, 5, false, down(1, 3))
			c.pass(time.Second, 5, false, down(2, 3))
		}
		if n := len(c.logs[5].TakeAll()); n < 1 || n > 3 {
			t.Errorf("%d entries for 20 changes in 20 s", n)
		}
		c.pass(time.Minute, 4, false, down(1, 2))
		c.wantLog(t, 4, "outage detected: nodes-down")
		c.wantLog(t, 5) // the outage has not ended
		c.pass(time.Minute, 4, false)
		c.wantLog(t, 4, "outage ended: nodes-down")

		c.pass(time.Minute, 0, false, down(1, 2, 5))
		c.pass(time.Minute, 4, false)
		c.wantLog(t, 3, "outage detected: no-quorum", "outage ended: no-quorum")
		for node, m := range c.monitors {
			if o := m.Outages(); len(o) > 0 {
				t.Errorf("node %d still has %+v", node, o)
			}
		}
	})
}

func TestWaitingNodeLearnsOfItsExcuse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMonitors(t)
		want := func(when string, excused, unavailable bool) {
			t.Helper()
			if got := c.monitors[3].Unavailable(1); got != unavailable || slices.Contains(c.excused[3], 1) != excused {
				t.Fatalf("%s: unavailable %t, excused in %v", when, got, c.excused[3])
			}
		}
		c.pass(time.Minute, 5, true, stall(3, 1, 7))
		want("behind a working quorum", false, false)
		c.pass(2*time.Second, 5, true, down(1, 2))
		want("without a quorum", true, true)
		for range 10 {
			c.pass(500*time.Millisecond, 4, true, down(1, 2))
			want("while the sequencer moves", true, true)
		}
		c.pass(2*time.Second, 4, true, down(1), stall(3, 1, 7))
		want("needed for the quorum", false, true)
		c.pass(2*time.Second, 4, true, stall(3, 1, 7))
		want("during the election", false, true)
		c.pass(3*time.Second, 4, true, stall(3, 1, 7))
		want("after the election", false, false)

		// No member is impaired, so only the question brings about a survey.
		c.pass(time.Minute, 4, false)
		c.pass(2*time.Second, 4, true, stall(1, 0, 0), stall(2, 0, 0), stall(3, 1, 7))
		want("ahead of two that are behind", true, true)
		c.pass(4*time.Second, 0, true, down(1, 2))
		want("without a sequencer", false, false)
	})
}
