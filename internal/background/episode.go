package background

// Episode tracks a run of failed attempts, so that a task logs only the first. The zero value is
// ready for use by one task.
type Episode struct{ failing bool }

// Begins takes the result of an attempt and reports whether it is the first failure of a run.
func (e *Episode) Begins(err error) bool {
	begins := err != nil && !e.failing
	e.failing = err != nil
	return begins
}
