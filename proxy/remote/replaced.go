package remote

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"
)

// errReplaced ends a call to a node that does not answer it and does not lead the range any more.
var errReplaced = errors.New("remote: another node leads by now")

// replacedTicks is how many ticks make Config.ReplacedAfter.
const replacedTicks = 4

// congestedFactor multiplies that time for a write while the link of this node is full.
const congestedFactor = 3

// leaderCalls gives up the writes and latches that wait too long at one node. They share a timer,
// because one for each is a noticeable part of the cost of a write.
//
// That another node leads is not reason enough. After a transfer the old leader answers all that
// waited there, but the replica here may hear of the new leader before those answers arrive.
type leaderCalls struct {
	r    *Ranges
	node uint64

	mu      sync.Mutex
	calls   list.List // of *leaderCall, oldest first
	ticking bool
}

// leaderCall is a write or a latch at the leader of a range. Guarded by leaderCalls.mu.
type leaderCall struct {
	rangeID uint64
	// write is false for a latch, which does not wait behind values.
	write  bool
	cancel func()
	elem   *list.Element
	ended  bool
	// givenUp is errReplaced or context.DeadlineExceeded once the call is cancelled.
	givenUp error
	// ticks is the call's age, and replaced counts the ticks at which another node led, since this
	// one last did. Ticks are counted, not time: a pause of this process does not count.
	ticks, replaced int
}

func (l *leaderCalls) period() time.Duration { return l.r.cfg.ReplacedAfter / replacedTicks }

// watch starts to time a call, unless it has ended already.
func (l *leaderCalls) watch(c *leaderCall, cancel func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.ended {
		return
	}
	c.cancel, c.elem = cancel, l.calls.PushBack(c)
	if !l.ticking {
		l.ticking = true
		l.r.cfg.After(l.period(), l.tick)
	}
}

// end takes the result of a call. It adds to an error why the call was given up, if it was.
func (l *leaderCalls) end(c *leaderCall, err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.ended = true; c.elem != nil {
		l.calls.Remove(c.elem)
	}
	if err != nil && c.givenUp != nil {
		return errors.Join(c.givenUp, err)
	}
	return err
}

func (l *leaderCalls) tick() {
	var overdue []func()
	l.mu.Lock()
	for e := l.calls.Front(); e != nil; e = e.Next() {
		c := e.Value.(*leaderCall)
		if c.givenUp == nil {
			if c.givenUp = l.age(c); c.givenUp != nil {
				overdue = append(overdue, c.cancel)
			}
		}
	}
	if l.ticking = l.calls.Len() > 0; l.ticking {
		l.r.cfg.After(l.period(), l.tick)
	}
	l.mu.Unlock()
	for _, cancel := range overdue {
		cancel()
	}
}

// age passes one tick, and returns why the call is given up, or nil. Without a local replica that
// knows the leader, later requests find it: they pass over a node that has been slow.
func (l *leaderCalls) age(c *leaderCall) error {
	leader := l.r.followed(c.rangeID)
	switch {
	case c.rangeID == 0: // a revoke, which went to the sequencer's node
		leader = l.r.cfg.Home()
	case leader != 0:
	case c.ticks == replacedTicks:
		l.r.passOverLeader(c.rangeID, l.node)
	case c.ticks > replacedTicks:
		leader = l.r.knownOf(c.rangeID).leader
	}
	excused := c.write && c.ticks%congestedFactor != 0 && l.r.cfg.Congested()
	if leader == l.node {
		c.replaced = 0
	} else if leader != 0 && !excused {
		c.replaced++
	}
	c.ticks++
	switch {
	case c.replaced > replacedTicks:
		return errReplaced
	case time.Duration(c.ticks)*l.period() >= l.r.cfg.CallTimeout:
		return context.DeadlineExceeded
	}
	return nil
}
