package replica

import "github.com/hawser-kv/hawser/internal/stages"

// The leader advances the stage records of its writes, with one reading of their clock for each
// batch. Nothing that it decides depends on them.

// timing returns the record of a write, which may be nil.
func (q *request) timing() *stages.Stopwatch { return q.write.Req.Stages }

// stamp returns the time, if a write is in flight that the next entries may apply.
func (p *proposals) stamp() (now stages.Stamp) {
	if unapplied := p.inflight.all()[p.applied:]; len(unapplied) > 0 {
		for i := range unapplied[0].items {
			if q := unapplied[0].items[i].request; q != nil {
				now.Read(q.timing())
				break
			}
		}
	}
	return now
}

// applying notes that the writes were committed at the stamp.
func (a *answers) applying(committed stages.Stamp) {
	for i := range a.writes {
		a.writes[i].request.timing().EnterAt(stages.StageApply, &committed)
	}
}
