package availability

import (
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// graceTimeouts is how many election timeouts a server goes on believing that a range is
// unavailable: when the sequencer's node does not say, and while the range elects a leader.
const graceTimeouts = 3

// MonitorConfig connects a Monitor to its member or standalone proxy. No function may block.
type MonitorConfig struct {
	NodeID          uint64
	ElectionTimeout time.Duration
	// Sequencer returns the sequencer's node, and whether the sequencer answers this server.
	Sequencer func() (node uint64, serving bool)
	// HasPeers reports whether there are other nodes that this server may call.
	HasPeers func() bool
	// Restraint returns by what factor this server surveys less often without a sequencer.
	Restraint func() int
	// Impaired reports whether some member is unreachable or has a corrupt replica.
	Impaired func() bool
	// Waiting reports whether some range has kept this server waiting for an election timeout.
	Waiting func() bool
	// Survey asks all members, and calls done once, within the timeout. It leaves Serving unset.
	Survey func(timeout time.Duration, done func(Survey)) (cancel func())
	// Ask calls Monitor.Answer on another node, and calls done once, within the timeout.
	Ask func(node uint64, timeout time.Duration, done func(*placementpb.OutagesResponse, error)) (cancel func())
	// Excuse is told, in ascending order, which ranges would have no quorum even if this node were
	// caught up.
	Excuse func(ranges []uint64)
	Logger *zap.Logger
}

// Monitor keeps a server's knowledge of outages up to date. It sends nothing while all is well.
//
// The sequencer's node surveys the members while one of them is impaired or waits. A server that
// waits for a range asks that node, because its own view could not tell a lost range from its own
// lost links. A server without a sequencer surveys the members itself. Safe for concurrent use.
type Monitor struct {
	cfg MonitorConfig

	// The task owns these.
	journal            *journal
	surveyed, answered time.Time

	mu struct {
		sync.Mutex
		// report is the current diagnosis on the sequencer's node, and otherwise nil.
		report *Report
		// asked: Answer was called since the last survey.
		asked   bool
		lasting []Outage
		// unavailable has, for each range that is or just was unavailable, when that was last heard.
		unavailable map[uint64]time.Time
	}
}

// NewMonitor returns a monitor that knows of no outage.
func NewMonitor(cfg MonitorConfig) *Monitor {
	m := &Monitor{cfg: cfg, journal: &journal{log: cfg.Logger, limit: logging.Limiter{Interval: logInterval}, logged: map[Reason]string{}}}
	m.mu.unavailable = map[uint64]time.Time{}
	return m
}

// Start runs the monitor until the group stops.
func (m *Monitor) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		m.surveyed = t.Now()
		for t.Sleep(t.OnGrid(m.cfg.ElectionTimeout / 2)) {
			sequencer, serving := m.cfg.Sequencer()
			switch {
			case !serving:
				m.withoutSequencer(t)
			case sequencer == m.cfg.NodeID:
				m.besideSequencer(t)
			default:
				if m.cfg.Restraint() > 1 {
					m.surveyed = t.Now() // so that a short outage brings no survey at all
				}
				m.publish(t, nil, nil, clusterReasons)
			}
			m.learn(t, sequencer, serving)
		}
	})
}

func (m *Monitor) withoutSequencer(t *background.Task) {
	// Every server is in this state at once, so they survey less often.
	pause := 2 * m.cfg.ElectionTimeout * time.Duration(m.cfg.Restraint())
	if !m.cfg.HasPeers() || t.Now().Sub(m.surveyed) < pause {
		return
	}
	if r, ok := m.survey(t, false); ok {
		m.publish(t, nil, r.Outages, clusterReasons)
	}
}

func (m *Monitor) besideSequencer(t *background.Task) {
	if t.Now().Sub(m.surveyed) < m.cfg.ElectionTimeout {
		return
	}
	m.mu.Lock()
	wanted := m.mu.asked || m.mu.report != nil && len(m.mu.report.Outages) > 0
	m.mu.asked = false
	m.mu.Unlock()
	if !wanted && !m.cfg.Impaired() {
		m.publish(t, nil, nil, Reasons())
		return
	}
	r, ok := m.survey(t, true)
	// A node that was cut off meanwhile has heard nobody, and must not blame the ranges.
	if node, serving := m.cfg.Sequencer(); ok && serving && node == m.cfg.NodeID {
		m.publish(t, &r, r.Outages, Reasons())
	}
}

// survey fails only if the task stops.
func (m *Monitor) survey(t *background.Task, serving bool) (_ Report, ok bool) {
	m.surveyed = t.Now()
	s, err := background.Await(t, background.Forever, func(done func(Survey, error)) func() {
		return m.cfg.Survey(m.cfg.ElectionTimeout, func(s Survey) { done(s, nil) })
	})
	if err != nil || t.Stopped() {
		return Report{}, false
	}
	s.Serving = serving
	return s.Diagnose(), true
}

func (m *Monitor) publish(t *background.Task, report *Report, outages []Outage, examined []Reason) {
	lasting := m.journal.update(t.Now(), outages, examined)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.report, m.mu.lasting = report, lasting
}

// learn finds out which of the ranges that this server waits for are unavailable.
func (m *Monitor) learn(t *background.Task, sequencer uint64, serving bool) {
	var resp *placementpb.OutagesResponse
	switch {
	case !m.cfg.Waiting():
		resp = &placementpb.OutagesResponse{}
	case !serving || sequencer == 0:
	case sequencer == m.cfg.NodeID:
		resp = m.Answer(m.cfg.NodeID)
	default:
		answer, err := background.Await(t, background.Forever, func(done func(*placementpb.OutagesResponse, error)) func() {
			return m.cfg.Ask(sequencer, m.cfg.ElectionTimeout, done)
		})
		if err == nil {
			resp = answer
		}
	}
	now, grace := t.Now(), graceTimeouts*m.cfg.ElectionTimeout
	if resp != nil {
		m.answered = now
	} else if now.Sub(m.answered) < grace {
		return
	}
	m.cfg.Excuse(resp.GetExcused())
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range resp.GetUnavailable() {
		m.mu.unavailable[id] = now
	}
	maps.DeleteFunc(m.mu.unavailable, func(_ uint64, heard time.Time) bool { return now.Sub(heard) >= grace })
}

// Answer returns the ranges without a quorum, as they concern a node or proxy. It returns nil if
// this is not the sequencer's node, or has no recent survey; the call then brings one about.
func (m *Monitor) Answer(node uint64) *placementpb.OutagesResponse {
	m.mu.Lock()
	report := m.mu.report
	m.mu.asked = true
	m.mu.Unlock()
	if report == nil {
		return nil
	}
	return report.answerTo(node)
}

// Unavailable reports whether a range that this server waits for has no quorum, or has only just
// regained it.
func (m *Monitor) Unavailable(rangeID uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.mu.unavailable[rangeID]
	return ok
}

// Outages returns what the last two surveys have both found. Only the sequencer's node reports
// outages of ranges.
func (m *Monitor) Outages() []Outage {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.mu.lasting)
}
