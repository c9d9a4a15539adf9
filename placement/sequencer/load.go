package sequencer

import "cmp"

// sharedRoundRate is the requests per second from which rounds take fewer messages than witnesses.
const sharedRoundRate = 200

// load tracks whether a large cluster is short of CPU while its other servers send the sequencer many
// requests. One round then confirms the answers to all of them (R1), which saves messages and costs a round trip.
type load struct {
	// requests counts those of other servers that needed confirmation in this tick.
	requests int64
	// heavyTicks is for how many more ticks the load counts as heavy.
	heavyTicks int
}

func (l *load) heavy() bool { return l.heavyTicks > 0 }

// tick judges the last tick. A heavy load ends after an election timeout below a quarter of the rate, or
// without a shortage of CPU. The round alone may halve the rate of clients that wait for each answer.
func (l *load) tick(cfg *Config, largeCluster, shortOfCPU bool) {
	rate := l.requests * 1000 / cfg.TickMillis
	l.requests = 0
	least := cmp.Or(cfg.HeavyRate, sharedRoundRate)
	many := rate >= least || l.heavy() && 4*rate >= least
	if largeCluster && many && (shortOfCPU || cfg.HeavyRate > 0) {
		l.heavyTicks = cfg.ElectionTicks
	} else if l.heavy() {
		l.heavyTicks--
	}
}
