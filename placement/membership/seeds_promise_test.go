package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// machine is a disk with a process, at one of the seeds. Several may have the same seed.
type machine struct {
	world *world
	url   string
	// sees is where each name leads from here.
	sees map[string]*machine

	// These are guarded by world.mu. A machine with a ticket has data, and its candidate only answers.
	promise   []byte
	candidate *Candidate
	stop      context.CancelFunc
	ticket    *JoinTicket
}

// world is machines whose probes take up to maxDelay each way.
type world struct {
	t        *testing.T
	seeds    []string
	maxDelay time.Duration
	// answered, if not nil, is called when a machine has answered a probe.
	answered func(*machine, *placementpb.JoinProbe)

	mu       sync.Mutex
	rng      *rand.Rand
	machines []*machine
}

func newWorld(t *testing.T, seed uint64, size int) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 0)), maxDelay: 300 * time.Millisecond}
	for i := range size {
		w.seeds = append(w.seeds, fmt.Sprintf("http://%c.test:1", 'a'+i))
	}
	for i := range size {
		w.add(i)
	}
	t.Cleanup(func() {
		for _, m := range w.machines {
			m.kill()
		}
		<-time.After(time.Minute) // for the probes in flight
	})
	return w
}

func (w *world) draw() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rng.Uint64() | 1<<62
}

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.draw() % uint64(d)) }

// add returns a new machine at a seed. Names lead to the first one there.
func (w *world) add(seed int) *machine {
	m := &machine{world: w, url: w.seeds[seed], sees: map[string]*machine{}}
	w.machines = append(w.machines, m)
	for _, from := range w.machines {
		for _, to := range w.machines {
			if from.sees[to.url] == nil {
				from.sees[to.url] = to
			}
		}
	}
	return m
}

func (m *machine) start() {
	w := m.world
	cfg := CandidateConfig{
		JoinNode: JoinNode{
			Self: &placementpb.FoundingMember{NodeId: w.draw(), PeerUrls: []string{m.url}}, Seeds: w.seeds, Token: "t",
			Network: m, NewID: w.draw, ElectionTimeout: time.Second,
		},
		Replicas: 3, Now: time.Now, Logger: zap.NewNop(),
	}
	ctx, stop := context.WithCancel(context.Background())
	cfg.StorePromise = func(p *placementpb.JoinPromise) (err error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if err = ctx.Err(); err == nil {
			m.promise, err = EncodePromise(p)
		}
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if m.ticket != nil {
		stop()
		return
	}
	if m.promise != nil {
		var err error
		if cfg.Promise, err = DecodePromise(m.promise); err != nil {
			w.t.Error(err)
		}
	}
	c := NewCandidate(cfg)
	m.candidate, m.stop = c, stop
	go background.Run(ctx, func(t *background.Task) {
		if ticket, err := c.Run(t); err == nil && t.Sleep(w.upTo(time.Second)) {
			w.mu.Lock()
			defer w.mu.Unlock()
			if ctx.Err() == nil {
				m.ticket = &ticket
			}
		}
	})
}

// kill ends the process, unless the machine has data.
func (m *machine) kill() {
	m.world.mu.Lock()
	defer m.world.mu.Unlock()
	if m.candidate != nil && m.ticket == nil {
		m.stop()
		m.candidate = nil
	}
}

// wipe ends the process and empties the disk.
func (m *machine) wipe() {
	m.world.mu.Lock()
	defer m.world.mu.Unlock()
	if m.candidate != nil {
		m.stop()
	}
	m.candidate, m.promise, m.ticket = nil, nil, nil
}

func (m *machine) running() *Candidate {
	m.world.mu.Lock()
	defer m.world.mu.Unlock()
	return m.candidate
}

func (m *machine) Probe(t *background.Task, urls []string, r *placementpb.JoinProbe) (*placementpb.JoinStatus, error) {
	return background.Await(t, silence, func(done func(*placementpb.JoinStatus, error)) func() {
		w, to := m.world, m.sees[urls[0]]
		time.AfterFunc(w.upTo(w.maxDelay), func() {
			if c := to.running(); c != nil {
				status := c.Answer(r)
				if w.answered != nil {
					w.answered(to, r)
				}
				time.AfterFunc(w.upTo(w.maxDelay), func() { done(status, nil) })
			}
		})
		return nil
	})
}

func (*machine) Join(*background.Task, []string, *placementpb.JoinRequest) (*placementpb.JoinResponse, error) {
	return nil, errors.ErrUnsupported
}

func (w *world) startAll() {
	for _, m := range w.machines {
		time.AfterFunc(w.upTo(time.Second), m.start)
	}
}

// clusters returns how many clusters have reached a disk, and how many of them have a quorum.
func (w *world) clusters() (all, withQuorum int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	seats := map[uint64]map[uint64]bool{}
	for _, m := range w.machines {
		if m.ticket == nil {
			continue
		}
		if seats[m.ticket.ClusterID] == nil {
			seats[m.ticket.ClusterID] = map[uint64]bool{}
		}
		taken := seats[m.ticket.ClusterID]
		if taken[m.ticket.NodeID] {
			w.t.Errorf("two disks are member %x", m.ticket.NodeID)
		}
		if taken[m.ticket.NodeID] = true; len(taken) == len(w.seeds)/2+1 {
			withQuorum++
		}
	}
	return len(seats), withQuorum
}

func eachSeed(t *testing.T, seeds uint64, test func(t *testing.T, seed uint64)) {
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { bubble.Test(t, func(t *testing.T) { test(t, seed) }) })
	}
}

// Two processes advertise the first seed, and its name leads some nodes to each. Any process may
// restart. In every third run the second seed has two processes as well.
func TestTwoDecidersFoundOneCluster(t *testing.T) {
	eachSeed(t, 48, func(t *testing.T, seed uint64) {
		size := []int{3, 5}[seed%2]
		w := newWorld(t, seed, size)
		twin := w.add(0)
		w.machines[2].sees[twin.url] = twin
		if seed%3 == 0 {
			other := w.add(1)
			twin.sees[other.url], other.sees[twin.url], w.machines[2].sees[other.url] = other, twin, other
		}
		w.startAll()
		<-time.After(2 * time.Second)
		for range seed % 8 {
			m := w.machines[w.draw()%uint64(len(w.machines))]
			<-time.After(w.upTo(time.Second))
			m.kill()
			m.start()
		}
		<-time.After(40 * time.Second)
		// With two seeds doubled, the nodes that are left may be too few to complete the bootstrap.
		if all, withQuorum := w.clusters(); all > 1 || withQuorum == 0 && seed%3 != 0 {
			t.Errorf("%d clusters, %d with a quorum; the third node: %s", all, withQuorum, w.machines[2].running().Reason())
		}
	})
}

// killDecider ends the first seed's process when so many nodes have accepted its proposal.
func (w *world) killDecider(accepted int, kill func(*machine)) {
	var mu sync.Mutex
	killed := make(chan struct{})
	w.answered = func(_ *machine, r *placementpb.JoinProbe) {
		mu.Lock()
		defer mu.Unlock()
		if r.Proposal != nil {
			if accepted--; accepted == 0 {
				kill(w.machines[0])
				close(killed)
			}
		}
	}
	w.startAll()
	<-killed
}

func TestBootstrapOutlivesItsDecider(t *testing.T) {
	eachSeed(t, 24, func(t *testing.T, seed uint64) {
		size := []int{2, 3, 5}[seed%3]
		w := newWorld(t, seed, size)
		w.killDecider(1+int(seed/6)%(size-1), []func(*machine){(*machine).kill, (*machine).wipe}[seed/3%2])
		for _, m := range w.machines {
			m.kill()
			m.start()
		}
		<-time.After(10 * time.Second)
		if all, withQuorum := w.clusters(); all != 1 || withQuorum != 1 {
			t.Errorf("%d clusters, %d with a quorum: %s", all, withQuorum, w.machines[0].running().Reason())
		}
	})
}

func TestPromiseHoldsWhenMostFoundersAreGone(t *testing.T) {
	eachSeed(t, 1, func(t *testing.T, seed uint64) {
		w := newWorld(t, seed, 3)
		w.killDecider(2, (*machine).wipe)
		w.machines[1].wipe()
		for _, m := range w.machines {
			m.kill()
			m.start()
		}
		<-time.After(10 * time.Second)
		if all, _ := w.clusters(); all > 0 || !strings.Contains(w.machines[0].running().Reason(), "with empty directories") {
			t.Fatalf("%d clusters: %s", all, w.machines[0].running().Reason())
		}
		w.machines[2].wipe()
		w.machines[2].start()
		<-time.After(10 * time.Second)
		if _, withQuorum := w.clusters(); withQuorum != 1 {
			t.Errorf("no cluster after the remedy: %s", w.machines[0].running().Reason())
		}
	})
}

// The backup of the first attempt could not be restored, and the nodes restart.
func TestSameFoundersChooseTheBackupAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		promises := make([]*placementpb.JoinPromise, len(seeds))
		for attempt := range uint64(2) {
			h := hosts{}
			var all []*Candidate
			for i := range seeds {
				cfg := CandidateConfig{
					JoinNode: h.node(i, 10*attempt+uint64(i)+1), Replicas: 3, Now: time.Now, Logger: zap.NewNop(), Promise: promises[i],
					StorePromise: func(p *placementpb.JoinPromise) error { promises[i] = p; return nil },
					ChooseSeed:   func(context.Context) ([]byte, error) { return []byte{byte(attempt)}, nil },
				}
				cfg.NewID = func() uint64 { return 70 + attempt }
				all = append(all, NewCandidate(cfg))
				h.serve(seeds[i], all[i].Answer)
			}
			for i, c := range all {
				ticket, outcome := runCandidate(c)
				if outcome != "" || ticket.NodeID != uint64(i+1) || ticket.ClusterID != 70+attempt || ticket.Founding.Agreement.Seed[0] != byte(attempt) {
					t.Fatalf("attempt %d, founder %d: %v %s", attempt, i, ticket, outcome)
				}
			}
		}
	})
}

func TestNothingIsPromisedThatCannotBeStored(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := hosts{}
		first := h.candidate(0, 1)
		h.candidate(1, 2)
		h.candidate(2, 3).cfg.StorePromise = func(*placementpb.JoinPromise) error { return errors.New("disk full") }
		if ticket, outcome := runCandidate(first); !strings.Contains(outcome, "disk full") {
			t.Errorf("got %v %q", ticket, outcome)
		}
	})
}
