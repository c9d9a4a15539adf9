package remote

const (
	// busyBytes of events within one or two election timeouts make a stream busy.
	busyBytes = 32 << 10
	// maxStays is how often in a row a feed without any chunk stays on a busy stream.
	maxStays = 3
)

// inflow tells a stream of feeds that is behind a full link from one that is silent. A feed that left
// it would lose what is on the way, and ask another full link for the same events.
type inflow struct {
	// current and previous are the bytes of two periods. ticks is the age of the current one.
	current, previous, ticks int
}

func (i *inflow) tick(period int) {
	i.ticks++
	if i.ticks >= period {
		*i = inflow{previous: i.current}
	}
}

// onBusyStreamLocked reports whether a feed that lags may only be waiting for its turn.
func (f *Feeds) onBusyStreamLocked(x *feed) bool {
	s := f.mu.streams[x.node]
	return s != nil && s.inflow.current+s.inflow.previous >= busyBytes && x.stays < maxStays
}
