package recovery

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// marksFormat is the version of the marks row: the cut's revision, then the fields of each mark, all
// as varints.
const marksFormat = 1

var (
	marksRows = durable.Rows{Format: marksFormat, BigEndian: true}
	marksKey  = durable.NodeKey("marks")
)

// mark is what the sequencer last said about a range at one epoch.
type mark struct {
	rangeID, epoch uint64
	// last is m: the range has no change above it, up to the cut's revision. 0 means unknown.
	last int64
	// before is the same statement from before m last changed.
	before quiet
}

// Marks follows a node's cuts, so that what they prove can be stored. A stopped node's data alone cannot
// tell an idle range from one that has fallen behind. The zero value is ready for concurrent use, but
// only one task may store.
type Marks struct {
	mu       sync.Mutex
	revision int64
	ranges   map[uint64]*mark
	changed  bool
	// earlier is by range. It is nil on a node that has stored no marks, because only Store prunes it.
	earlier  map[uint64]*earlierMarks
	replicas func(rangeID uint64) (resolved int64, held bool)
	users    authMarker
}

// Load continues from the stored marks. It precedes the first cut. replicas reports whether the node has a
// replica of a range, and what that has resolved. After an error, m works without the rows that it could not read.
func (m *Marks) Load(r pebble.Reader, replicas func(rangeID uint64) (resolved int64, held bool)) error {
	revision, marks, marksErr := readMarks(r)
	earlier, earlierErr := readEarlier(r)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.revision, m.replicas = revision, replicas
	if len(marks) > 0 || len(earlier) > 0 {
		m.ranges = make(map[uint64]*mark, len(marks))
		m.earlier = make(map[uint64]*earlierMarks, len(earlier))
	}
	for i := range marks {
		m.ranges[marks[i].rangeID] = &marks[i]
	}
	// In any order: they go into a map.
	for id, stored := range earlier {
		m.earlier[id] = &earlierMarks{marks: slices.Clone(stored), stored: stored}
	}
	return errors.Join(marksErr, earlierErr)
}

// Users takes the node's auth state after a cut at a revision.
func (m *Marks) Users(state *auth.State, revision int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.users.saw(state, revision)
}

// Cut takes the next cut of the node's subscription. A partial cut does not show that the ranges which
// it leaves out are idle, so it is ignored.
func (m *Marks) Cut(cut *placementpb.Cut) {
	if cut.Partial {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if cut.First || m.ranges == nil {
		m.beginSubscription(cut)
	}
	for _, d := range cut.Descriptors {
		if one := m.ranges[d.RangeId]; one == nil || one.epoch != d.Epoch {
			m.retire(d.RangeId, !cut.First)
			m.ranges[d.RangeId] = &mark{rangeID: d.RangeId, epoch: d.Epoch}
		}
	}
	for _, id := range cut.Removed {
		m.retire(id, true)
	}
	for _, said := range cut.Marks {
		if one := m.ranges[said.RangeId]; one != nil && one.last != said.Revision {
			m.endInterval(one, quiet{one.last, m.revision}, !cut.First)
			one.last, m.changed = said.Revision, true
		}
	}
	m.changed = m.changed || cut.Revision != m.revision || len(cut.Descriptors) > 0 || len(cut.Removed) > 0
	m.revision = cut.Revision
}

// beginSubscription retires the marks that a first cut does not continue: those of ranges that are gone,
// and all if its revision is lower than the last.
func (m *Marks) beginSubscription(cut *placementpb.Cut) {
	if m.ranges == nil {
		m.ranges = make(map[uint64]*mark, len(cut.Descriptors))
	}
	listed := make(map[uint64]bool, len(cut.Descriptors))
	for _, d := range cut.Descriptors {
		listed[d.RangeId] = true
	}
	// In any order: each range has its own earlier marks.
	for id := range m.ranges {
		if !listed[id] || cut.Revision < m.revision {
			m.retire(id, !listed[id])
		}
	}
}

// endInterval makes an interval that has ended the one before. A planned transfer leaves no gap after the
// previous one, so any number of them take no space.
func (m *Marks) endInterval(one *mark, ended quiet, superseded bool) {
	if e := m.earlier[one.rangeID]; e != nil && superseded {
		e.supersede()
	}
	switch {
	case ended.isEmpty():
	case one.before.after <= ended.after && ended.after <= one.before.upTo:
		one.before.upTo = max(one.before.upTo, ended.upTo)
	default:
		m.keep(one.rangeID, earlierMark{one.epoch, one.before, superseded})
		one.before = ended
	}
}

// retire moves the intervals of a range's mark, if it has one, to its earlier marks.
func (m *Marks) retire(rangeID uint64, superseded bool) {
	one := m.ranges[rangeID]
	if one == nil {
		return
	}
	m.endInterval(one, quiet{after: one.last, upTo: m.revision}, superseded)
	m.keep(rangeID, earlierMark{one.epoch, one.before, superseded})
	delete(m.ranges, rangeID)
}

func (m *Marks) keep(rangeID uint64, earlier earlierMark) {
	if m.earlier == nil || earlier.isEmpty() {
		return
	}
	if m.earlier[rangeID] == nil {
		m.earlier[rangeID] = new(earlierMarks)
	}
	m.earlier[rangeID].add(earlier)
}

// Store writes what has changed of the newest cut, the earlier marks and the auth mark, without an fsync.
// It returns the number of ranges that it wrote or looked at.
func (m *Marks) Store(w pebble.Writer) (ranges int, err error) {
	m.mu.Lock()
	users := m.users.nextRow()
	m.mu.Unlock()
	if users != nil {
		if err := w.Set(authMarkKey, users, pebble.NoSync); err != nil {
			return 0, err
		}
	}
	// The marks row is encoded first and written last, so that no interval leaves it before it is in another.
	row, encoded := m.nextRow()
	ranges, err = m.storeEarlier(w)
	if err == nil && row != nil {
		err = w.Set(marksKey, row, pebble.NoSync)
	}
	return max(ranges, encoded), err
}

// nextRow returns the marks row and the number of its ranges, or nil if it is unchanged.
func (m *Marks) nextRow() (row []byte, ranges int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.changed {
		return nil, 0
	}
	m.changed = false
	row = appendVarints(marksRows.Begin(nil), uint64(m.revision))
	for _, id := range slices.Sorted(maps.Keys(m.ranges)) {
		one := m.ranges[id]
		row = appendVarints(row, id, one.epoch, uint64(one.last), uint64(one.before.after), uint64(one.before.upTo))
	}
	return marksRows.Seal(row, 0, marksKey), len(m.ranges)
}

// readMarks returns the stored cut. Its revision is 0 if there is none.
func readMarks(r pebble.Reader) (revision int64, marks []mark, err error) {
	row, found, err := pebblerow.Get(r, marksKey)
	if !found || err != nil {
		return 0, nil, err
	}
	payload, err := marksRows.Open("marks row", marksKey, row)
	in := fields.Reader{Rest: payload}
	for revision = int64(in.Uvarint()); len(in.Rest) > 0; {
		marks = append(marks, mark{in.Uvarint(), in.Uvarint(), int64(in.Uvarint()), quiet{int64(in.Uvarint()), int64(in.Uvarint())}})
	}
	if in.Bad { // Also without a payload.
		return 0, nil, fmt.Errorf("marks row: %w", cmp.Or(err, errCutOff))
	}
	return revision, marks, nil
}

func appendVarints(dst []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}

var errCutOff = errors.New("a number is cut off")
