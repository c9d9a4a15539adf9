package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// sink is what takes a snapshot in a test.
type sink struct {
	mu      sync.Mutex
	chunks  []string
	done    bool
	aborted error

	refuse string        // the chunk that is refused
	hold   chan struct{} // Finish waits for it, if not nil
	fails  error         // of Finish
}

func (s *sink) Take(chunk []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refuse != "" && string(chunk) == s.refuse {
		return errors.New("chunk refused")
	}
	s.chunks = append(s.chunks, string(chunk))
	return nil
}

func (s *sink) Finish(ctx context.Context) error {
	if s.hold != nil {
		select {
		case <-s.hold:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done = s.fails == nil
	return s.fails
}

func (*sink) Expedite()                 {}
func (*sink) Obsolete() <-chan struct{} { return nil }

func (s *sink) Abort(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.aborted = why
}

func (s *sink) state() (chunks int, done bool, aborted error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.chunks), s.done, s.aborted
}

// numbered returns so many chunks, of which one fails, if not negative.
func numbered(n, fails int) func([]byte) ([]byte, bool, error) {
	i := 0
	return func(dst []byte) ([]byte, bool, error) {
		i++
		if i-1 == fails {
			return nil, false, errors.New("the source is damaged")
		}
		return fmt.Appendf(dst, "chunk %d", i), i == n, nil
	}
}

func twoWithSink(t *testing.T, change func(*Config), s *sink) (a, b *host) {
	a = newHost(t, testCluster, 1, change)
	b = newHost(t, testCluster, 2, func(c *Config) {
		c.Snapshots = func(from uint64) (SnapshotSink, error) {
			if from != 1 {
				return nil, fmt.Errorf("a snapshot of node %d", from)
			}
			return s, nil
		}
	})
	knows(t, a, b)
	return a, b
}

// A snapshot arrives whole, in order, and is answered when it is installed.
func TestSnapshotArrives(t *testing.T) {
	s := &sink{hold: make(chan struct{})}
	a, _ := twoWithSink(t, nil, s)
	sent := make(chan error, 1)
	go func() { sent <- a.SendSnapshot(t.Context(), 2, Urgency{}, numbered(50, -1)) }()
	until(t, "all chunks are there", func() bool { n, _, _ := s.state(); return n == 50 })
	select {
	case err := <-sent:
		t.Errorf("answered before it is installed: %v", err)
	default:
	}
	close(s.hold)
	if err := <-sent; err != nil {
		t.Fatal(err)
	}
	for i, c := range s.chunks {
		if c != fmt.Sprint("chunk ", i+1) {
			t.Errorf("chunk %d is %s", i, c)
		}
	}
	if _, done, aborted := s.state(); !done || aborted != nil {
		t.Errorf("done %v, %v", done, aborted)
	}
}

// However a snapshot ends, both sides hear of it.
func TestSnapshotThatEndsEarly(t *testing.T) {
	for _, tt := range []struct {
		name string
		sink *sink
		next func([]byte) ([]byte, bool, error)
		says string
	}{
		{"refused in the middle", &sink{refuse: "chunk 3"}, numbered(1000, -1), "chunk refused"},
		{"refused at the end", &sink{fails: errors.New("not wanted")}, numbered(5, -1), "not wanted"},
		{"source fails", &sink{}, numbered(5, 3), "the source is damaged"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a, _ := twoWithSink(t, nil, tt.sink)
			next, sent := tt.next, 0
			tt.next = func(dst []byte) ([]byte, bool, error) {
				if sent++; sent == 3 { // the stream has begun there
					until(t, "the first chunk is there", func() bool { n, _, _ := tt.sink.state(); return n > 0 })
				}
				return next(dst)
			}
			if err := a.SendSnapshot(t.Context(), 2, Urgency{}, tt.next); err == nil || !strings.Contains(err.Error(), tt.says) {
				t.Errorf("the sender hears %v", err)
			}
			until(t, "the receiver hears of it", func() bool { _, _, aborted := tt.sink.state(); return aborted != nil })
		})
	}
	t.Run("receiver goes", func(t *testing.T) {
		s := &sink{hold: make(chan struct{})}
		a, b := twoWithSink(t, nil, s)
		sent := make(chan error, 1)
		go func() { sent <- a.SendSnapshot(t.Context(), 2, Urgency{}, numbered(5, -1)) }()
		until(t, "the chunks are there", func() bool { n, _, _ := s.state(); return n == 5 })
		b.srv.Stop()
		if err := <-sent; status.Code(err) != codes.Unavailable {
			t.Errorf("the sender hears %v", err)
		}
		until(t, "the receiver gives up", func() bool { _, _, aborted := s.state(); return aborted != nil })
	})
	t.Run("sender gives up", func(t *testing.T) {
		s := &sink{}
		a, _ := twoWithSink(t, nil, s)
		ctx, cancel := context.WithCancel(t.Context())
		err := a.SendSnapshot(ctx, 2, Urgency{}, func(dst []byte) ([]byte, bool, error) {
			if n, _, _ := s.state(); n >= 3 {
				cancel()
			}
			return append(dst, "more"...), false, ctx.Err()
		})
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		until(t, "the receiver hears of it", func() bool { _, _, aborted := s.state(); return aborted != nil })
	})
}

// Strangers are refused, and so is what there are too many of.
func TestSnapshotsAreRefused(t *testing.T) {
	s := &sink{hold: make(chan struct{})}
	a, b := twoWithSink(t, nil, s)
	x := newHost(t, testCluster+1, 1, nil)
	if err := x.SetPeer(2, b.addr); err != nil {
		t.Fatal(err)
	}
	if err := x.SendSnapshot(t.Context(), 2, Urgency{}, numbered(5, -1)); !strings.Contains(fmt.Sprint(err), "of cluster c1 answers") {
		t.Errorf("of another cluster: %v", err)
	}
	if err := a.SendSnapshot(t.Context(), 7, Urgency{}, numbered(5, -1)); err == nil {
		t.Error("to a node that is no peer")
	}
	if err := b.SendSnapshot(t.Context(), 1, Urgency{}, numbered(5, -1)); status.Code(err) != codes.Unimplemented || err.(sendError).ReceiverBusy() || err.(sendError).Unconnected() {
		t.Errorf("to a node that takes none: %v", err)
	}
	for range maxSnapshotReceives {
		b.receiving <- struct{}{}
	}
	if err := a.SendSnapshot(t.Context(), 2, Urgency{}, numbered(5, -1)); status.Code(err) != codes.ResourceExhausted || !err.(sendError).ReceiverBusy() {
		t.Errorf("too many: %v", err)
	}
	if n, _, _ := s.state(); n != 0 {
		t.Errorf("%d chunks were taken", n)
	}
	if err := a.SetPeer(9, ports.Loopback(t)); err != nil {
		t.Fatal(err)
	}
	if err := a.SendSnapshot(t.Context(), 9, Urgency{}, numbered(5, -1)); !err.(sendError).Unconnected() {
		t.Errorf("to a node that is down: %v", err)
	}
}

// All snapshots that a node sends share its pace, and the messages of groups do not wait
// for them.
func TestSnapshotsHaveAPace(t *testing.T) {
	const rate = 1 << 20
	s := &sink{}
	a, b := twoWithSink(t, func(c *Config) { c.SnapshotRate = rate }, s)
	until(t, "streams", func() bool { return a.up(2) })
	chunk := bytes.Repeat([]byte("x"), rate/16)
	began := time.Now()
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			i := 0
			if err := a.SendSnapshot(t.Context(), 2, Urgency{}, func(dst []byte) ([]byte, bool, error) {
				i++
				return append(dst, chunk...), i == 4, nil
			}); err != nil {
				t.Error(err)
			}
		})
	}
	until(t, "a snapshot is under way", func() bool { n, _, _ := s.state(); return n > 0 })
	a.Send(1, []*raftpb.Message{app(1, 2, 1, nil)})
	a.Flush()
	until(t, "a message has arrived", func() bool { return b.count() == 1 })
	wg.Wait()
	// Eight chunks, the first of which waits for nothing.
	if took, least := time.Since(began), 7*time.Second/16; took < least {
		t.Errorf("half a second's worth took %s", took)
	}
}

func TestSenderIsPausedOnlyBetweenChunks(t *testing.T) {
	s, paused, urgent, sent := &sink{}, new(atomic.Bool), make(chan struct{}), make(chan error, 1)
	a, _ := twoWithSink(t, func(c *Config) { c.SnapshotRate = 1 }, s)
	until(t, "streams", func() bool { return a.up(2) })
	go func() {
		sent <- a.SendSnapshot(t.Context(), 2, Urgency{Begun: urgent, Paused: paused}, numbered(1000, -1))
	}()
	until(t, "a pause after the first chunk", func() bool { n, _, _ := s.state(); return n > 0 && paused.Load() })
	close(urgent)
	until(t, "the end", func() bool { return len(sent) > 0 })
	if err := <-sent; err != nil || paused.Load() {
		t.Errorf("error %v; paused while it awaited the answer: %t", err, paused.Load())
	}
}

// hurried is a sink that notes when it is told of urgency.
type hurried struct {
	sink
	expedited atomic.Bool
}

func (h *hurried) Expedite() { h.expedited.Store(true) }

// At one byte per second, only an urgent snapshot ever ends. It needs no slot of the others at either
// end, and may become urgent while it waits for one.
func TestUrgentSnapshotGoesFirst(t *testing.T) {
	var mu sync.Mutex
	var sinks []*hurried
	taken := func() []*hurried { mu.Lock(); defer mu.Unlock(); return slices.Clone(sinks) }
	a := newHost(t, testCluster, 1, func(c *Config) { c.SnapshotRate = 1 })
	b := newHost(t, testCluster, 2, func(c *Config) {
		c.Snapshots = func(uint64) (SnapshotSink, error) {
			mu.Lock()
			defer mu.Unlock()
			sinks = append(sinks, &hurried{})
			return sinks[len(sinks)-1], nil
		}
	})
	knows(t, a, b)
	send := func(u Urgency) <-chan error {
		sent := make(chan error, 1)
		go func() { sent <- a.SendSnapshot(t.Context(), 2, u, numbered(1000, -1)) }()
		return sent
	}
	running, queued := make(chan struct{}), make(chan struct{})
	first := send(Urgency{Begun: running})
	until(t, "the first snapshot arrives", func() bool { return len(taken()) == 1 })
	for len(a.sending) < cap(a.sending) {
		a.sending <- struct{}{}
	}
	for len(b.receiving) < cap(b.receiving) {
		b.receiving <- struct{}{}
	}
	second := send(Urgency{Begun: queued})
	for _, s := range []struct {
		urgent chan struct{}
		sent   <-chan error
	}{{queued, second}, {running, first}} {
		close(s.urgent)
		if err := deadline.Receive(t, s.sent); err != nil {
			t.Fatal(err)
		}
	}
	for i, s := range taken() {
		if chunks, done, _ := s.state(); chunks != 1000 || !done || !s.expedited.Load() {
			t.Errorf("snapshot %d: %d chunks, done %v, expedited %v", i, chunks, done, s.expedited.Load())
		}
	}
}

func TestOtherSnapshotsGiveWayWhileUrgentChunksFlow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var p precedence
		waited := func() time.Duration {
			began := time.Now()
			if err := p.giveWay(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
			return time.Since(began)
		}
		if d := waited(); d != 0 {
			t.Errorf("waited %v without an urgent snapshot", d)
		}
		const flows = maxGiveWay + time.Second
		p.flowing()
		for at := time.Duration(0); at <= flows; at += urgentPause / 2 {
			time.AfterFunc(at, p.flowing)
		}
		if first, second := waited(), waited(); first > maxGiveWay+urgentPause || first+second != flows+urgentPause {
			t.Errorf("waited %v, and then %v", first, second)
		}
	})
}

// outdated is a sink that a later leader's snapshot can supersede.
type outdated struct {
	sink
	obsolete chan struct{}
}

func (o *outdated) Obsolete() <-chan struct{} { return o.obsolete }

func TestSupersededSnapshotEndsWhileItsSenderIsSilent(t *testing.T) {
	s := &outdated{obsolete: make(chan struct{})}
	a := newHost(t, testCluster, 1, func(c *Config) { c.SnapshotRate = 1 })
	b := newHost(t, testCluster, 2, func(c *Config) { c.Snapshots = func(uint64) (SnapshotSink, error) { return s, nil } })
	knows(t, a, b)
	go func() { _ = a.SendSnapshot(t.Context(), 2, Urgency{}, numbered(1000, -1)) }() // it ends with the test
	until(t, "a chunk arrives", func() bool { n, _, _ := s.state(); return n > 0 })
	close(s.obsolete)
	until(t, "the sink is aborted", func() bool { _, _, aborted := s.state(); return status.Code(aborted) == codes.Aborted })
}

func TestUrgentSnapshotsGiveWayToAnAcceptedDemandedOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var tr Transport
		closed := make(chan struct{})
		close(closed)
		to := &peer{}
		waits := func(u Urgency, sent int) bool {
			began := time.Now()
			if err := tr.awaitTurn(t.Context(), to, u, 1, sent, 0); err != nil {
				t.Fatal(err)
			}
			return time.Since(began) > 0
		}
		urgent, demanded := Urgency{Begun: closed}, Urgency{Begun: closed, Demanded: closed}
		got := []bool{waits(demanded, 0), waits(urgent, 0), waits(demanded, 3*streamWindow), waits(demanded, 0), waits(urgent, 0)}
		if want := []bool{false, false, false, false, true}; !slices.Equal(got, want) {
			t.Errorf("the chunks waited: %v, want %v", got, want)
		}
		// That peer may be slow, and leave the sender idle.
		waits(demanded, 3*streamWindow)
		if to = (&peer{}); waits(urgent, 0) {
			t.Error("an urgent snapshot gave way to one for another peer")
		}
	})
}
