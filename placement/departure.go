package placement

import (
	"errors"
)

// ErrStays says that the sequencer was not handed over to another node: none could take it
// in time.
var ErrStays = errors.New("placement: the sequencer stays where it is")

// departure is how S goes to another node on purpose, without a gap in the revisions (R2):
//
//	seeking ──► stopping ──► dismissing ──► offered ──► another leads
//	   └───────────┴─────────────┴─────────────┴──► given up after an election timeout: S goes on here
//
// S serves while an heir is sought, a voter that gets the log as it comes (*seeking*). Then
// it grants nothing more and lowers its bound (*stopping*). When that is committed it ends
// the nodes' sessions (*dismissing*), and when they have heard so the heir campaigns (*offered*).
type departure struct {
	phase departurePhase
	// to is the replica that was asked for, 0 for any; heir the one that was found.
	to, heir uint64
	// ticks have passed since it began; dismissed is what they were when the sessions ended.
	ticks, dismissed int
	done             []func(error)
}

type departurePhase int

const (
	staying departurePhase = iota
	seeking
	stopping
	dismissing
	offered
	// returning: it was given up while the last entry of S was not applied. S resumes
	// when it is.
	returning
)

// dismissTicks is how long S waits for a node that is connected and does not answer: one
// whole tick at least.
const dismissTicks = 2

// Transfer hands S over to the node of another replica of the meta group, 0: of any. done is
// called once, without the service's lock, and must not block: with nil when S is not here
// any more, or was not; ErrStays if it is still here after an election timeout.
func (s *Service) Transfer(to uint64, done func(error)) {
	s.mu.Lock()
	d := &s.mu.departure
	switch {
	case !s.mu.seq.Leading():
		defer done(nil)
	case d.phase == returning, d.phase != staying && to != 0 && to != d.to:
		defer done(ErrStays)
	default:
		if d.phase == staying {
			*d = departure{phase: seeking, to: to}
		}
		d.done = append(d.done, done)
		s.mu.wanted = true
	}
	s.unlockAndDeliver()
}

// departLocked has a departure go on as far as the group has come.
func (m *Member) departLocked() {
	d, seq := &m.s.mu.departure, m.s.mu.seq
	if d.phase == staying {
		return
	}
	if !seq.Leading() {
		m.s.departedLocked(staying, nil)
		return
	}
	switch {
	case d.phase == seeking && m.group.SoleVoter():
		m.s.departedLocked(staying, ErrStays)
	case d.phase == seeking:
		if heir, near, _ := m.group.Heir(d.to); near {
			d.heir, d.phase = heir, stopping
			seq.HandOver()
		}
	case d.phase == stopping && seq.Dismiss():
		d.phase, d.dismissed = dismissing, d.ticks
		m.departLocked() // there may be nobody to wait for
	case d.phase == dismissing && (seq.DismissalHeardBy(m.s.nodesLocked()) || d.ticks >= d.dismissed+dismissTicks):
		d.phase = offered
		m.transferLocked(d.heir)
	case d.phase == returning && seq.HandedOver():
		d.phase = staying
		m.s.stayLocked()
	}
}

// stayLocked has S serve again after it stopped for an heir, unless this node stops, too.
func (s *Service) stayLocked() {
	if !s.mu.leaving {
		s.mu.seq.Resume()
	}
}

// transferLocked has raft hand leadership over, or with 0 keep it.
func (m *Member) transferLocked(to uint64) {
	if err := m.group.TransferLeader(to); err != nil {
		m.s.cfg.Logger.Warn("failed to transfer meta group leadership") // the next Drive sees why
	}
}

// tickDepartureLocked gives a departure up that takes an election timeout.
func (m *Member) tickDepartureLocked() {
	d := &m.s.mu.departure
	if d.phase == staying || d.phase == returning {
		return
	}
	if d.ticks++; d.ticks < m.s.cfg.Sequencer.ElectionTicks {
		return
	}
	next := staying
	switch d.phase {
	case stopping:
		next = returning
	case dismissing:
		m.s.stayLocked()
	case offered:
		m.transferLocked(0)
		m.s.stayLocked()
	}
	m.s.mu.wanted = true
	m.s.departedLocked(next, ErrStays)
}

// departedLocked ends a departure for those who asked for it: the next Drive tells them.
func (s *Service) departedLocked(next departurePhase, err error) {
	for _, f := range s.mu.departure.done {
		s.mu.told = append(s.mu.told, func() { f(err) })
	}
	s.mu.departure = departure{phase: next}
}
