package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// maxWindowKeyBytes bounds the keys of a window.
	maxWindowKeyBytes = 8 << 20
	// skippedPerEvent is how many rows of other spans take as long to read as an event of a window.
	skippedPerEvent = 4
	// creationsPerEvent is how many events without garbage count as one in a step.
	creationsPerEvent = 16
	// smallStep is the limit up to which every event counts in full: it asks for short steps.
	smallStep = 100
	// maxBacklog keeps estimates from overflowing after a jump of the revision.
	maxBacklog = 1 << 32
)

// pass is one walk over the revision index, for all spans whose garbage is due.
type pass struct {
	GCPass
	// to is the target of each key, and 0 for those that have reached theirs.
	to Thresholds
	// trim is the revision below which no key needs an index row once the pass is complete.
	trim int64
	// rowByRow: the steps delete the rows that they collect, as they must if a target is above trim.
	rowByRow bool
	// spent are these rows of the current window, in the order of the index.
	spent []spentRow
	// complete is the revision up to which the index gets no further rows.
	complete int64
	// unread are the revisions that are still to be read, ascending and apart. next, if set, is the
	// event key at which the first of them goes on.
	unread []revisions
	next   []byte
	// first is the revision of the first row that was read.
	first int64
	// window has the events that are read and not yet collected, by key and then oldest first: a step
	// that ends among the events of a key must not take its tombstone and leave what that hides.
	window []namedVersion
}

// revisions includes both bounds.
type revisions struct{ from, to int64 }

// namedVersion is a version that the revision index names.
type namedVersion struct {
	key []byte
	rev int64
	sub uint32
	eventValue
}

// newPass returns the pass from one set of thresholds to another. It reads only the revisions that
// some span needs, so a span that is far behind the others adds nothing in between.
func newPass(done, to Thresholds) *pass {
	p := &pass{trim: MaxThresholds(done, to).Lowest(nil, nil)}
	var needed []revisions
	p.to = CombineThresholds(done, to, func(done, to int64) int64 {
		if to <= done {
			return 0
		}
		return to
	})
	p.rowByRow = p.to.Highest(nil, nil) > p.trim
	for s := range p.to.Spans(nil, nil) {
		if s.Revision > 0 {
			needed = append(needed, revisions{done.Lowest(s.Start, s.End), s.Revision})
		}
	}
	slices.SortFunc(needed, func(a, b revisions) int { return cmp.Compare(a.from, b.from) })
	for _, r := range needed {
		if n := len(p.unread) - 1; n >= 0 && r.from <= p.unread[n].to {
			p.unread[n].to = max(p.unread[n].to, r.to)
		} else {
			p.unread = append(p.unread, r)
		}
	}
	return p
}

// backlog estimates the events that are left, by how many each revision has had so far.
func (p *pass) backlog() int64 {
	n := int64(len(p.window))
	perRevision := 1.0
	if len(p.unread) > 0 && p.first != 0 && p.unread[0].from > p.first {
		perRevision = float64(p.Collected+n) / float64(p.unread[0].from-p.first)
	}
	for _, r := range p.unread {
		n += int64(min(perRevision*float64(r.to-r.from+1), maxBacklog))
	}
	return n
}

// nextStep returns the first events of the window, of which at most maxEvents leave garbage. A pause
// follows each step, so the creations of a bulk load, which need no read or write, count for less.
func (p *pass) nextStep(maxEvents int) []namedVersion {
	if maxEvents <= smallStep {
		return p.window[:min(maxEvents, len(p.window))]
	}
	events, creations := 0, 0
	for i, e := range p.window {
		if events+creations/creationsPerEvent >= maxEvents {
			return p.window[:i]
		}
		superseded := i+1 < len(p.window) && bytes.Equal(e.key, p.window[i+1].key)
		if e.kind == eventCreate && !superseded && e.rev < p.to.At(e.key) {
			creations++
		} else {
			events++
		}
	}
	return p.window
}

// readWindow reads the next rows of the index, up to about so many events. After an error, the pass
// is unchanged.
func (p *pass) readWindow(db *pebble.DB, events int) (err error) {
	lower, upper := EventSpan(p.unread[0].from, p.unread[0].to)
	if p.next != nil {
		lower = p.next
	}
	index, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, index.Close()) }()
	var window []namedVersion
	var spent []spentRow
	adjacent := false
	var names []byte // the bytes of the keys
	skipped, first := 0, p.first
	ok := index.First()
	for ; ok && len(window)+skipped/skippedPerEvent < events && len(names) < maxWindowKeyBytes; ok = index.Next() {
		rev, sub, key, err := splitEventKey(index.Key())
		if err != nil {
			return err
		}
		first = cmp.Or(first, rev)
		target := p.to.At(key)
		if rev > target {
			adjacent = false
			skipped++
			continue
		}
		event, err := decodeEventValue(index.Value(), rev)
		if err != nil {
			return err
		}
		n := len(names)
		names = append(names, key...)
		window = append(window, namedVersion{names[n:len(names):len(names)], rev, sub, event})
		if p.rowByRow && rev < target {
			spent = append(spent, spentRow{names[n:], Place{rev, sub}, adjacent})
		}
		adjacent = rev < target
	}
	if err := index.Error(); err != nil {
		return err
	}
	if ok {
		rev, _, _, err := splitEventKey(index.Key())
		if err != nil {
			return err
		}
		p.next, p.unread[0].from = bytes.Clone(index.Key()), rev
	} else {
		p.next, p.unread = nil, p.unread[1:]
	}
	slices.SortFunc(window, func(a, b namedVersion) int {
		return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(a.rev, b.rev), cmp.Compare(a.sub, b.sub))
	})
	p.window, p.first = window, first
	p.spent = spent
	p.Skipped += int64(skipped)
	return nil
}
