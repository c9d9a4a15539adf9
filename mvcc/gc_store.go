package mvcc

// GCStore removes history in passes. One pass serves all spans whose thresholds have risen.
type GCStore interface {
	// Thresholds returns the revisions below which keys cannot be read. They only rise.
	Thresholds() Thresholds
	// Removed returns the revisions up to which passes have removed all garbage. They start at 0,
	// and return to 0 for keys that a snapshot replaces. It does not wait for a step.
	Removed() Thresholds
	// BeginPass durably raises the thresholds to at least to, and begins a pass up to there. The
	// caller knows that no key will get a version at or below its revision in to, except by a
	// snapshot, which takes its keys out of the pass.
	BeginPass(to Thresholds) error
	// StepPass removes the garbage of at most so many events.
	StepPass(maxEvents int) (GCPass, error)
}

// GCPass is the progress of a pass.
type GCPass struct {
	// Ended says that the pass is complete, or was given up.
	Ended bool
	// Collected counts the events whose garbage is removed, and Skipped those that were read in vain.
	Collected, Skipped int64
}
