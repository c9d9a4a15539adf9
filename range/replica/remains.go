package replica

import (
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// Remains is what a replica has of a range that has lost its quorum (R21). The end of its log may be
// committed without the replica knowing, so a successor applies that too.
type Remains struct {
	Saved
	// Logged is what the replica would resolve by applying its log, up to the first change of its span.
	Logged int64
	// writes are the commands of that part which change keys. They refer to no deposit.
	writes []command
}

// ReadRemains reads a replica from a view in which its rows do not change. The errors are those of Load.
func ReadRemains(r pebble.Reader, rangeID uint64) (*Remains, error) {
	saved, err := Load(r, rangeID)
	if err != nil {
		return nil, err
	}
	m := &Remains{Saved: saved, Logged: saved.Resolved}
	if saved.Clipped { // Its log has keys that it has given up.
		return m, nil
	}
	if err := m.readLog(r); err != nil {
		return nil, fmt.Errorf("replica: the log of range %d: %w", rangeID, err)
	}
	return m, nil
}

// readLog takes the entries that are not applied. It skips what apply would.
func (m *Remains) readLog(r pebble.Reader) error {
	log, err := raftlog.Load(r, m.Descriptor.RangeId)
	if err != nil {
		return err
	}
	deposits, err := deposit.Load(r, m.Descriptor.RangeId)
	if err != nil {
		return err
	}
	applied, _ := log.Applied()
	last, _ := log.LastIndex() // It cannot fail on a loaded log.
	if applied == last {
		return nil
	}
	entries, err := log.Entries(applied+1, last+1, math.MaxUint64)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.GetType() != raftpb.EntryNormal {
			continue
		}
		commands, err := DecodeEntry(e.GetTerm(), e.GetData())
		if err != nil {
			return err
		}
		for _, c := range commands {
			if c.Becomes != nil {
				return nil
			}
			if err := m.take(c, &deposits); err != nil {
				return fmt.Errorf("%w: entry %d: %w", ErrCorrupt, e.GetIndex(), err)
			}
		}
	}
	return nil
}

func (m *Remains) take(c LoggedCommand, deposits *deposit.Set) error {
	switch {
	case c.Epoch != m.Descriptor.Epoch:
		return nil
	case c.Deposit != nil:
		d, err := deposit.Decode(c.Deposit)
		deposits.Add(d)
		return err
	case c.Revision <= m.Logged:
		return nil
	}
	if deposit.IsReference(c.Effects) {
		d, err := deposits.Resolve(c.Effects)
		if err != nil {
			return err
		}
		c.Effects = d.Effects
	}
	if c.Effects != nil {
		m.writes = append(m.writes, command{kind: commandWrite, revision: c.Revision, effects: c.Effects})
	}
	m.Logged = c.Revision
	return nil
}

// StageSuccessor is Stage for the only replica of a successor, which takes over these versions. Its log begins
// with the writes that are not applied.
func (m *Remains) StageSuccessor(r pebble.Reader, b *pebble.Batch, successor *rangepb.RangeDescriptor) error {
	if _, err := Stage(r, b, successor.Replicas[0].NodeId, successor, m.Resolved); err != nil {
		return err
	}
	entries := make([][]byte, len(m.writes))
	for i, c := range m.writes {
		header := entryHeader{term: raftlog.InitialTerm, epoch: successor.Epoch, seq: uint64(i + 1)}
		entries[i] = appendCommand(appendEntryHeader(nil, header), c)
	}
	return raftlog.StageFirstEntries(b, successor.RangeId, entries)
}
