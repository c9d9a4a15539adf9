package keyspace

import "sync/atomic"

// cutPace asks the sequencer for fewer cuts while nothing on this node waits for them. A busy
// cluster otherwise sends every node a cut for each batch of writes, wherever those are stored.
// Watch streams, serializable reads and headers without a revision of their own need prompt cuts.
type cutPace struct {
	// send is Config.PaceCuts. It may deliver a cut, so no lock is held around it.
	send func(relaxed bool) (sent bool)
	// used: something has needed prompt cuts since the last tick.
	used, relaxed atomic.Bool
	// The rest belongs to tick.
	quiet      int
	wasRelaxed bool
}

// relaxTimeouts is the number of election timeouts without need after which cuts are relaxed.
const relaxTimeouts = 3

// need makes the cuts prompt.
func (p *cutPace) need() {
	if !p.used.Load() {
		p.used.Store(true)
	}
	if p.relaxed.Load() && p.relaxed.Swap(false) {
		p.send(false)
	}
}

// newSession notes that the sequencer has begun with prompt cuts again.
func (p *cutPace) newSession() { p.relaxed.Store(false) }

func (p *cutPace) tick(watched bool, electionTicks int) {
	if p.quiet++; p.used.Swap(false) || watched {
		p.quiet = 0
	}
	switch relax := p.quiet >= relaxTimeouts*electionTicks; {
	case relax && !p.relaxed.Swap(true):
		if p.wasRelaxed = p.send(true); !p.wasRelaxed {
			p.relaxed.Store(false)
		}
	case !relax && p.wasRelaxed:
		// The message of need may have overtaken that of an earlier tick.
		p.relaxed.Store(false)
		p.wasRelaxed = false
		p.send(false)
	}
}
