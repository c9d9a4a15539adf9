package peernet

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/silence"
)

// promise is how soon a stream must flow again.
const promise = 3 * testElection / 2

func TestStreamSurvivesADroppedConnection(t *testing.T) {
	for name, c := range map[string]struct {
		from, members uint64
		relayed       bool
		leg           int
	}{
		"member": {from: 1, members: 2}, "proxy": {members: 2},
		"to a relay": {1, 3, true, 0}, "from a relay": {1, 3, true, 1},
	} {
		for _, dropped := range silence.Directions {
			for _, traffic := range silence.Directions {
				if c.from == 0 && traffic == silence.ToDialler && dropped != silence.FromDialler {
					continue // Nobody can dial a proxy, so it calls the members that it listens to.
				}
				for _, busy := range []bool{false, true} {
					virtually(t, fmt.Sprintf("%s/drop %v/send %v/busy=%v", name, dropped, traffic, busy), func(t *testing.T) {
						w := (&wired{cut: c.relayed}).start(t, c.members)
						dialler, acceptor, legs := w.open(c.from)
						if busy {
							time.AfterFunc(2*testElection, func() { legs[c.leg].Drop(dropped) })
						} else {
							legs[c.leg].Drop(dropped)
						}
						var chats sync.WaitGroup
						if traffic != silence.ToDialler {
							chats.Go(func() { w.chat(dialler, acceptor) })
						}
						if traffic != silence.FromDialler {
							chats.Go(func() { w.chat(acceptor, dialler) })
						}
						chats.Wait()
					})
				}
			}
		}
	}
}

func TestRepeatedDropsAmongThirtyMembers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := new(wired).start(t, 30)
		dialler, acceptor, _ := w.open(1)
		for range 4 {
			for _, ends := range [][2]*streamEnd{{dialler, acceptor}, {acceptor, dialler}} {
				dialler.Conn.(*session).current().Conn.(observedConn).Conn.(*silence.Conn).Drop(silence.Both)
				w.carry(ends[0], ends[1], 100, promise)
				<-time.After(2 * testElection)
			}
		}
	})
}

// A NAT that restarts drops the probes' connections, too.
func TestStreamSurvivesTheDropOfAllConnections(t *testing.T) {
	for _, dropped := range silence.Directions {
		virtually(t, dropped.String(), func(t *testing.T) {
			w := new(wired).start(t, 3)
			dialler, acceptor, _ := w.open(1)
			for _, ends := range [][2]*streamEnd{{acceptor, dialler}, {dialler, acceptor}} {
				for _, c := range w.box.Conns() {
					c.Drop(dropped)
				}
				w.chat(ends[0], ends[1])
			}
		})
	}
}

func TestLostAnswerIsRepeated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := new(wired).start(t, 2)
		dialler, acceptor, legs := w.open(0)
		w.carry(dialler, acceptor, 100, promise)
		legs[0].Drop(silence.ToDialler)
		w.carry(acceptor, dialler, 100, promise)
	})
}

func TestLateRecallKeepsTheNewConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := new(wired).start(t, 2)
		dialler, acceptor, legs := w.open(1)
		legs[0].Drop(silence.Both)
		w.carry(dialler, acceptor, 100, promise)
		s, n := dialler.Conn.(*session), w.nodes[2]
		moved := s.current()
		p, err := n.peer(1)
		if err == nil {
			err = n.tell(t.Context(), p, n.pathTo(p), hello{Purpose: purposeRecall, To: 1, Session: legs[0].Hello().Session})
		}
		if <-time.After(promise); err != nil || s.current() != moved {
			t.Errorf("the stream is on carrier %d after %d: %v", s.current().number, moved.number, err)
		}
	})
}

func TestAcceptorLearnsOfALostClose(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dialler, acceptor, legs := new(wired).start(t, 2).open(1)
		legs[0].Drop(silence.Both)
		_ = dialler.Close()
		_, _ = acceptor.Write([]byte{1})
		if <-time.After(promise); len(acceptor.ended) == 0 {
			t.Error("the stream is still open")
		}
	})
}

func TestIdleStreamCostsOnlyItsKeepalives(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := new(wired).start(t, 3)
		dialler, acceptor, _ := w.open(1)
		const ping, markAndAnswer = 17, 2 * segmentHeader // only the first write has a mark
		before := w.bytes()
		w.carry(dialler, acceptor, ping, promise)
		w.carry(acceptor, dialler, ping, promise)
		<-time.After(30 * testElection)
		if got := w.bytes() - before; got != 2*(segmentHeader+ping+markAndAnswer) {
			t.Errorf("a ping and its answer cost %d bytes", got)
		}
		before = w.bytes()
		w.carry(acceptor, dialler, ping, promise)
		<-time.After(30 * testElection)
		if got := w.bytes() - before; got != 2*segmentHeader+ping {
			t.Errorf("a message and its acknowledgement cost %d bytes", got)
		}
	})
}

func TestWorkingConnectionIsKept(t *testing.T) {
	// A segment takes three election timeouts, and the backlog thirty.
	slow := func(w *wired, from, to *streamEnd) {
		w.pace.Store(int64(testElection / 10))
		var requests sync.WaitGroup
		requests.Go(func() { w.chat(to, from) })
		w.carry(from, to, 300<<10, time.Minute)
		requests.Wait()
	}
	for name, c := range map[string]struct {
		election2 time.Duration
		use       func(w *wired, from, to *streamEnd)
	}{
		"slow link": {0, slow}, "one-way stream": {0, (*wired).chat},
		"peer with a longer timeout": {10 * testElection, (*wired).chat}, "peer with a shorter timeout": {testElection / 10, (*wired).chat},
	} {
		virtually(t, name, func(t *testing.T) {
			w := (&wired{election2: c.election2}).start(t, 2)
			dialler, acceptor, _ := w.open(1)
			before := len(w.box.Conns())
			c.use(w, dialler, acceptor)
			c.use(w, acceptor, dialler)
			if dialled := len(w.box.Conns()) - before; dialled > 0 {
				t.Errorf("%d connections were dialled", dialled)
			}
		})
	}
}

func TestStreamOutlastsAPeerThatDoesNotRead(t *testing.T) {
	for _, paused := range []bool{false, true} {
		virtually(t, fmt.Sprint("paused=", paused), func(t *testing.T) {
			w := new(wired).start(t, 2)
			dialler, acceptor, _ := w.open(1)
			resumed, before := make(chan struct{}), len(w.box.Conns())
			if acceptor.held.Store(&resumed); paused {
				w.ports[wireAddress(2)].paused.Store(&resumed)
			}
			time.AfterFunc(20*testElection, func() { close(resumed) })
			w.carry(dialler, acceptor, 300<<10, time.Minute)
			w.chat(acceptor, dialler)
			if dialled := len(w.box.Conns()) - before; dialled > 12 {
				t.Errorf("%d connections were dialled", dialled)
			}
		})
	}
}

func TestSecureStreamSurvivesADroppedConnection(t *testing.T) {
	c := newCluster(t, true, nil).join()
	conn := dial(t, c.nodes[1].Network, 2)
	progress := pump(t, conn)
	progress()
	local := conn.(*session).current().LocalAddr().String()
	c.mu.Lock()
	for _, conns := range c.conns {
		for _, socket := range conns {
			socket.dead.Store(socket.LocalAddr().String() == local)
		}
	}
	c.mu.Unlock()
	progress()
}

// A forwarder resets connections until the member behind it listens. A plain connection has no watchdog.
func TestOneResetDoesNotMeanAnOlderRelease(t *testing.T) {
	member, l := newNetwork(t, Config{NodeID: 2}), listen(t)
	go func() {
		if conn, err := l.Accept(); err == nil {
			_, _ = conn.Read(make([]byte, 1))
			_ = conn.Close() // unread bytes make it a reset
		}
		echo(member.Listen(l))
	}()
	n := newNetwork(t, Config{})
	endpoints, _ := parseEndpoints([]string{"http://" + l.Addr().String()})
	p := &peer{id: 2, ctx: n.ctx, endpoints: endpoints, patience: new(expbackoff.Patience)} // No probe takes the reset.
	p.reroute(0)
	conn, err := n.open(t.Context(), p, p.path)
	if _, ok := conn.(*session); !ok {
		t.Fatalf("got a %T, %v", conn, err)
	}
	mustEcho(t, conn)
}
