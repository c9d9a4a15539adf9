package stats

import (
	"bytes"
	"math"

	"github.com/cockroachdb/crlib/crbytes"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// windowPercent is how far from the middle a boundary may lie for the sake of a '/'. The window shrinks with the smaller side.
	windowPercent = 15
	// maxWindowBytes bounds that distance, and with it the scan for a boundary.
	maxWindowBytes = 16 << 20
	// minSideShare is the least part of a range, one in so many, that a split must cut off. Less
	// would shave a few keys at a time off one key with a long history.
	minSideShare = 32
	// maxBoundaryBytes is the limit that manual boundaries have, too.
	maxBoundaryBytes = 4 << 10
)

// chooser picks a boundary among weighted keys, which it is given in order. Within a window around
// the middle it prefers boundaries that end in '/', and of those the one with the fewest.
type chooser struct {
	total, window int64
	// offset moves the middle, for sides that are to be unequal.
	offset int64
	// nearest takes the boundary that is nearest to the middle, however long it is and however little it cuts off.
	nearest bool
	// before is the weight of the keys up to previous.
	before   int64
	previous []byte

	best []byte
	// depth and distance rank best. Lower is better, and depth counts first.
	depth    int
	distance int64
}

// Depths of boundaries that do not end in '/', and of those outside the window.
const (
	plainDepth   = math.MaxInt - 1
	outsideDepth = math.MaxInt
)

// aim sets the offset and the window for a left side that has a share of the total.
func (c *chooser) aim(share float64) {
	c.offset = int64((share - 0.5) * float64(c.total))
	if !c.nearest {
		c.window = int64(2*min(share, 1-share)*float64(c.total)) * windowPercent / 100
	}
}

// add takes the next key, and reports whether a later one could be better.
func (c *chooser) add(key []byte, weight int64) (more bool) {
	if n := crbytes.CommonPrefix(c.previous, key); n < len(key) && c.previous != nil {
		if slash := bytes.IndexByte(key[n:], '/'); slash >= 0 && !c.nearest && n+slash < maxBoundaryBytes {
			c.consider(key[:n+slash+1], bytes.Count(key[:n], []byte{'/'}))
		} else {
			c.consider(key[:n+1], plainDepth)
		}
	}
	more = c.before <= c.total/2+c.offset+c.window
	c.previous, c.before = append(c.previous[:0], key...), c.before+weight
	return more
}

// consider offers a boundary that has the weight c.before on its left.
func (c *chooser) consider(boundary []byte, depth int) {
	if smaller := min(c.before, c.total-c.before); smaller <= 0 || !c.nearest && (smaller < c.total/minSideShare || len(boundary) > maxBoundaryBytes) {
		return
	}
	middle := c.total/2 + c.offset
	distance := max(c.before-middle, middle-c.before)
	if distance > c.window {
		depth = outsideDepth
	}
	if c.best == nil || depth < c.depth || depth == c.depth && distance < c.distance {
		c.best, c.depth, c.distance = append(c.best[:0], boundary...), depth, distance
	}
}

// HalfKey returns the boundary that is nearest to the middle of all versions in a span, or nil if they have only one
// key. It scans the bucket with the middle, and those whose sizes in the span are not known yet.
func (m *Monitor) HalfKey(span rangepb.Span) ([]byte, error) { return m.boundary(span, 0.5, true) }

// boundary returns a key that has about a share of a span's bytes on its left, or nil if none divides the span.
// nearest is that of chooser.
func (m *Monitor) boundary(span rangepb.Span, share float64, nearest bool) ([]byte, error) {
	c, buckets := chooser{nearest: nearest}, m.In(span)
	for i := range buckets {
		b := &buckets[i]
		if b.Memo == nil {
			if err := m.cfg.Data.ScanFootprints(b.Span.Start, b.Span.End, func(_ []byte, f mvcc.Footprint) bool {
				b.Bytes += f.Bytes
				return true
			}); err != nil {
				return nil, err
			}
		}
		c.total += b.Bytes
	}
	c.aim(share)
	c.window = min(c.window, maxWindowBytes)
	var start []byte
	for _, b := range buckets {
		if start = b.Span.Start; c.before+b.Bytes >= c.total/2+c.offset-c.window {
			break
		}
		c.before += b.Bytes
	}
	c.consider(start, plainDepth)
	err := m.cfg.Data.ScanFootprints(start, span.End, func(key []byte, f mvcc.Footprint) bool { return c.add(key, f.Bytes) })
	return c.best, err
}
