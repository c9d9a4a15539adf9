package replica

// Waves does nothing, and exists for programs that use the released name. Leaders batch
// their writes without waiting for each other.
type Waves struct{}

// NewWaves returns a Waves, which never calls wake.
func NewWaves(wake func(rangeID uint64)) *Waves { return &Waves{} }

// Tick does nothing.
func (w *Waves) Tick() {}
