package counts

import (
	"bytes"
	"slices"
)

// LastRunStart returns where the last run of [start, end) begins that may have live keys at rev, or
// start if that is later or there is none. The span is not empty. The result is only a hint: unlike
// NextPart, it does not check that the runs describe what a reader sees.
func (x *Index) LastRunStart(start, end []byte, rev int64) []byte {
	reader := chunkReader{x: x}
	defer reader.close()
	for {
		from, lacking := x.lastCandidate(start, end, rev)
		if lacking == nil || bytes.Equal(from, start) {
			return from
		}
		if n, known := reader.countAt(lacking, rev); n > 0 || !known {
			return from
		}
		end = from
	}
}

// lastCandidate is LastRunStart by the history in memory. lacking is as for nextCandidate.
func (x *Index) lastCandidate(start, end []byte, rev int64) (from []byte, lacking *recall) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	d := &x.mu.dir
	for _, p := range slices.Backward(d.pages[d.page(start) : d.last(end).page+1]) {
		if r, lacking := p.lastLiveRun(end, max(rev, x.mu.forgotten)); r != nil {
			return span{start, end}.within(r.start, end).start, lacking
		}
	}
	return start, nil
}

// lastLiveRun returns the last run that begins before end and may have live keys at rev, or nil.
func (p *page) lastLiveRun(end []byte, rev int64) (_ *run, lacking *recall) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.distrusted && p.count == 0 && p.asOf <= rev {
		return nil, nil
	}
	for _, r := range slices.Backward(p.runs) {
		if end != nil && bytes.Compare(r.start, end) >= 0 {
			continue
		}
		if r.lacks(rev) {
			return r, r.recall()
		}
		if r.distrusted() || r.countAt(rev) > 0 {
			return r, nil
		}
	}
	return nil, nil
}
