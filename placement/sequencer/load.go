package sequencer

// load tracks whether the other servers of a large cluster keep the sequencer busy. One round then
// confirms the answers to all of them (R1), and the node's own clients give way.
type load struct {
	// requests counts those of other servers that needed confirmation in this tick.
	requests int64
	// heavyTicks is for how many more ticks the load counts as heavy.
	heavyTicks int
}

func (l *load) heavy() bool { return l.heavyTicks > 0 }

// tick judges the last tick. A heavy load ends after an election timeout below a quarter of the rate.
// The round alone may halve the rate of clients that wait for each answer.
func (l *load) tick(cfg *Config, largeCluster bool) {
	rate := l.requests * 1000 / cfg.TickMillis
	l.requests = 0
	if largeCluster && (rate >= cfg.HeavyRate || l.heavy() && 4*rate >= cfg.HeavyRate) {
		l.heavyTicks = cfg.ElectionTicks
	} else if l.heavy() {
		l.heavyTicks--
	}
}

// UnderHeavyLoad reports whether the sequencer serves, and other servers have reached Config.HeavyRate.
func (s *Sequencer) UnderHeavyLoad() bool { return s.phase == serving && s.speech.load.heavy() }
