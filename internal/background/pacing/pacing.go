// Package pacing divides long work into time slices, with a rest after each, so that it leaves the CPU and the disk to
// clients. The caller supplies the clock and decides how long to rest.
package pacing

import "time"

// Pacer times one piece of work. It is not safe for concurrent use.
type Pacer struct {
	slice time.Duration
	now   func() time.Time
	rest  func(worked time.Duration)
	began time.Time
}

// NewPacer returns a Pacer for work that begins now. It calls rest with the actual length of each slice.
func NewPacer(slice time.Duration, now func() time.Time, rest func(worked time.Duration)) *Pacer {
	return &Pacer{slice: slice, now: now, rest: rest, began: now()}
}

// Begin starts a new slice. Call it after a wait that should not count as work.
func (p *Pacer) Begin() { p.began = p.now() }

// Worked returns the length of the current slice so far.
func (p *Pacer) Worked() time.Duration { return p.now().Sub(p.began) }

// Rest rests if the slice has ended. Call it between two short steps of the work.
func (p *Pacer) Rest() {
	if worked := p.Worked(); worked >= p.slice {
		p.rest(worked)
		p.Begin()
	}
}
