package recovery

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/durable"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/keys"
)

// marksFormat is the version of the marks row: the cut's revision, then the fields of each mark, all
// as varints.
const marksFormat = 1

var (
	marksRows = durable.Rows{Format: marksFormat, BigEndian: true}
	marksKey  = keys.Node("marks")
)

// mark is what the sequencer last said about a range at one epoch.
type mark struct {
	rangeID, epoch uint64
	// last is m: the range has no change above it, up to the cut's revision. 0 means unknown.
	last int64
	// before is the same statement from before m last changed.
	before quiet
}

// Marks follows a node's cuts, so that the newest can be stored. A stopped node's data alone cannot
// tell an idle range from one that has fallen behind. The zero value is ready for concurrent use.
type Marks struct {
	mu       sync.Mutex
	revision int64
	ranges   map[uint64]*mark
	changed  bool
	users    authMarker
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
	old := m.ranges
	if cut.First || old == nil {
		m.ranges = make(map[uint64]*mark, len(cut.Descriptors))
	}
	for _, d := range cut.Descriptors {
		one := old[d.RangeId]
		if one == nil || one.epoch != d.Epoch {
			one = &mark{rangeID: d.RangeId, epoch: d.Epoch}
		}
		m.ranges[d.RangeId] = one
	}
	for _, id := range cut.Removed {
		delete(m.ranges, id)
	}
	for _, said := range cut.Marks {
		if one := m.ranges[said.RangeId]; one != nil && one.last != said.Revision {
			if one.last != 0 && one.last < m.revision {
				one.before = quiet{one.last, m.revision}
			}
			one.last, m.changed = said.Revision, true
		}
	}
	m.changed = m.changed || cut.Revision != m.revision || len(cut.Descriptors) > 0 || len(cut.Removed) > 0
	m.revision = cut.Revision
}

// StoreUsers is Store for the auth mark alone.
func (m *Marks) StoreUsers(w pebble.Writer) error {
	m.mu.Lock()
	row := m.users.nextRow()
	m.mu.Unlock()
	if row == nil {
		return nil
	}
	return w.Set(authMarkKey, row, pebble.NoSync)
}

// Store writes the newest cut and auth mark, without an fsync, unless they are stored already. It returns
// the number of ranges that it wrote.
func (m *Marks) Store(w pebble.Writer) (ranges int, err error) {
	if err := m.StoreUsers(w); err != nil {
		return 0, err
	}
	m.mu.Lock()
	if !m.changed {
		m.mu.Unlock()
		return 0, nil
	}
	row := binary.AppendUvarint(marksRows.Begin(nil), uint64(m.revision))
	for _, id := range slices.Sorted(maps.Keys(m.ranges)) {
		one := m.ranges[id]
		for _, n := range [...]uint64{id, one.epoch, uint64(one.last), uint64(one.before.after), uint64(one.before.upTo)} {
			row = binary.AppendUvarint(row, n)
		}
	}
	ranges, m.changed = len(m.ranges), false
	m.mu.Unlock()
	return ranges, w.Set(marksKey, marksRows.Seal(row, 0, marksKey), pebble.NoSync)
}

// readMarks returns the stored cut. Its revision is 0 if there is none.
func readMarks(r pebble.Reader) (revision int64, marks []mark, err error) {
	row, closer, err := r.Get(marksKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, nil, nil
	}
	if err != nil {
		return 0, nil, err
	}
	defer closer.Close()
	rest, err := marksRows.Open("marks row", marksKey, row)
	next := func() uint64 {
		v, n := binary.Uvarint(rest)
		if n <= 0 && err == nil {
			err = errors.New("a number is cut off")
		}
		rest = rest[max(n, 0):]
		return v
	}
	for revision = int64(next()); len(rest) > 0 && err == nil; {
		marks = append(marks, mark{next(), next(), int64(next()), quiet{int64(next()), int64(next())}})
	}
	if err != nil {
		return 0, nil, fmt.Errorf("marks row: %w", err)
	}
	return revision, marks, nil
}
