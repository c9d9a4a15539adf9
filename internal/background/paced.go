package background

import "time"

// Paced is work that runs in bounded steps with a pause after each, so that it leaves time for
// clients.
type Paced struct {
	// Wake is notified when there may be work.
	Wake *Signal
	// Step does a bounded part of the work and reports whether there is more.
	Step func() (more bool, err error)
	// Pause returns the pause after a step that took so long and left more work.
	Pause func(took time.Duration) time.Duration
	// Transient reports whether a failed step is worth repeating. Steps that never fail need neither it nor Retrying.
	Transient func(error) bool
	// Retrying is told the first of each run of transient errors.
	Retrying func(error)
}

// retryPause separates the attempts after a transient error.
const retryPause = 100 * time.Millisecond

// Run does the work until the group stops, or until a step fails for good, whose error it returns.
func (p Paced) Run(t *Task) error {
	var failing Episode
	for running := t.Wait(p.Wake, Forever); running; {
		began := t.Now()
		more, err := p.Step()
		if err != nil && !p.Transient(err) {
			return err
		}
		if failing.Begins(err) {
			p.Retrying(err)
		}
		switch {
		case err != nil:
			running = t.Sleep(retryPause)
		case more:
			running = t.Sleep(p.Pause(t.Now().Sub(began)))
		default:
			running = t.Wait(p.Wake, Forever)
		}
	}
	return nil
}
