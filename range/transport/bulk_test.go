package transport

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// stalling is a pair of nodes whose receiver stops at the first append with a given index, as if
// that message took long to arrive.
type stalling struct {
	a, b    *host
	reached chan struct{}
	resume  func()
}

func newStalling(t *testing.T, index uint64, change func(*Config)) *stalling {
	resumed := make(chan struct{})
	s := &stalling{reached: make(chan struct{}), resume: sync.OnceFunc(func() { close(resumed) })}
	reach := sync.OnceFunc(func() { close(s.reached) })
	s.a = newHost(t, testCluster, 1, change)
	s.b = newHost(t, testCluster, 2, func(c *Config) {
		receive := c.Receive
		c.Receive = func(group uint64, m *raftpb.Message) {
			if m.GetType() == raftpb.MsgApp && m.GetIndex() == index {
				reach()
				<-resumed
			}
			receive(group, m)
		}
	})
	t.Cleanup(s.resume)
	knows(t, s.a, s.b)
	until(t, "streams", func() bool { return s.a.up(2) })
	return s
}

func (s *stalling) send(group uint64, m *raftpb.Message) {
	s.a.Send(group, []*raftpb.Message{m})
	s.a.Flush()
}

// arrived lists the received messages: the index of an append, or the type.
func (s *stalling) arrived() (list []string) {
	s.b.mu.Lock()
	defer s.b.mu.Unlock()
	for _, m := range s.b.mu.messages {
		if m.GetType() == raftpb.MsgApp {
			list = append(list, fmt.Sprint(m.GetIndex()))
		} else {
			list = append(list, m.GetType().String())
		}
	}
	return list
}

func (s *stalling) drained() bool {
	stats, _ := s.a.Stats(2)
	return stats.QueuedBytes == 0
}

func heartbeatTo2() *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: ptr(uint64(1)), To: ptr(uint64(2)), Term: ptr(uint64(2))}
}

func smallLimits(c *Config) { c.MaxQueuedBytes, c.targetFrameBytes = 64<<10, 4<<10 }

func TestLargeAppendDelaysOnlyTheAppendsOfItsReplica(t *testing.T) {
	s := newStalling(t, 10, smallLimits)
	large := app(1, 2, 10, make([]byte, 256<<10)) // larger than the queue
	s.send(1, large)
	<-s.reached
	s.send(1, app(1, 2, 11, nil))
	s.send(1, large) // a probing leader repeats it for every heartbeat response
	s.send(1, app(1, 2, 12, make([]byte, 8<<10)))
	s.send(1, app(1, 2, 13, nil))
	s.send(1, heartbeatTo2())
	s.send(2, app(1, 2, 70, nil))
	if stats, _ := s.a.Stats(2); stats.Dropped > 0 {
		t.Fatalf("%d messages were dropped", stats.Dropped)
	}
	until(t, "the heartbeat and the other group's append have arrived", func() bool { return s.b.count() == 2 })
	s.resume()
	until(t, "all have arrived", func() bool { return s.drained() && s.b.count() >= 6 })
	got := s.arrived()
	slices.Sort(got[:2]) // they take different streams
	if want := []string{"70", "MsgHeartbeat", "10", "11", "12", "13"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOneAppendAtATimeMayExceedTheQueue(t *testing.T) {
	s := newStalling(t, 10, smallLimits)
	data := make([]byte, 256<<10)
	s.send(1, app(1, 2, 10, data))
	<-s.reached
	s.send(2, app(1, 2, 20, data))
	s.a.mu.Lock()
	if got := fmt.Sprint(s.a.mu.unreachable); got != "map[2/2:1]" {
		t.Errorf("reported as dropped: %s", got)
	}
	s.a.mu.Unlock()
	s.resume()
	until(t, "the queue is empty", s.drained)
	s.send(2, app(1, 2, 20, data))
	until(t, "the repeated append has arrived", func() bool { return s.b.count() == 2 })
}

func TestLargeAppendIsReportedWhenItsNodeGoes(t *testing.T) {
	s := newStalling(t, 10, smallLimits)
	large := app(1, 2, 10, make([]byte, 256<<10))
	s.send(1, large)
	<-s.reached
	s.b.srv.Stop()
	until(t, "the replica is reported", func() bool {
		s.a.mu.Lock()
		defer s.a.mu.Unlock()
		return s.a.mu.unreachable["1/2"] > 0
	})
	until(t, "the node is down", func() bool { return !s.a.up(2) })
	s.resume()
	s.b.serve(s.b.addr)
	until(t, "the repeated append has arrived", func() bool {
		s.send(1, large)
		return s.b.count() >= 2
	})
}

func TestHeartbeatOvertakesABacklogOfAppends(t *testing.T) {
	const appends = 64 // twice what gRPC takes before it blocks
	s := newStalling(t, 0, nil)
	data := make([]byte, 256<<10)
	for i := range uint64(appends) {
		s.a.Send(1, []*raftpb.Message{app(1, 2, i, data)})
	}
	s.a.Flush()
	<-s.reached
	s.send(1, heartbeatTo2())
	s.resume()
	until(t, "all have arrived", func() bool { return s.b.count() == appends+1 })
	got := s.arrived()
	at := slices.Index(got, "MsgHeartbeat")
	if at > appends/2 {
		t.Errorf("the heartbeat arrived after %d of %d appends", at, appends)
	}
	for i, index := range slices.Delete(got, at, at+1) {
		if index != fmt.Sprint(i) {
			t.Fatalf("append %s arrived in place %d", index, i)
		}
	}
}
