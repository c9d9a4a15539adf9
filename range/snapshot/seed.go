package snapshot

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// Seed has the versions with which a recovered range begins if no replica has survived (R21). They
// arrive before the range exists, and are installed like a snapshot. Not safe for concurrent use.
type Seed struct{ in *Incoming }

// NewSeed returns the seed of a span. in has taken no chunk, and belongs to the seed from now on.
func NewSeed(in *Incoming, span rangepb.Span) *Seed {
	in.header = &Header{Span: span, HasData: true}
	in.lower, in.upper = VersionsOf(span)
	return &Seed{in}
}

// Rows returns the number of versions so far.
func (s *Seed) Rows() uint64 { return s.in.rows }

// Add takes the engine row of a version. Keys must ascend. After an error the seed can only be discarded.
func (s *Seed) Add(key, value []byte) error {
	in := s.in
	if bytes.Compare(key, in.last) <= 0 || bytes.Compare(key, in.lower) < 0 || bytes.Compare(key, in.upper) >= 0 {
		return fmt.Errorf("%w: row %x is out of order, or outside %v", ErrStream, key, in.header.Span)
	}
	in.last = append(in.last[:0], key...)
	in.rows++
	return in.addVersion(key, value)
}

// Install creates the only replica of a successor, which has resolved floor and has no history below it. The
// caller's duties and the errors are those of Incoming.Install.
func (s *Seed) Install(db *pebble.DB, store *mvcc.Store, successor *rangepb.RangeDescriptor, floor int64) error {
	in := s.in
	if !in.header.Span.Equal(successor.Span()) {
		return fmt.Errorf("%w: a seed of %v for %v", ErrStream, in.header.Span, successor.Span())
	}
	rows, err := firstRows(db, successor, floor)
	if err != nil {
		return err
	}
	if err := in.versions.CloseTable(); err != nil {
		return err
	}
	in.header.Group, in.header.Epoch, in.header.Floor = successor.RangeId, successor.Epoch, floor
	in.descriptor = true
	return in.install(db, store, rows)
}

// firstRows returns the rows with which the only replica of a range begins.
func firstRows(db *pebble.DB, d *rangepb.RangeDescriptor, resolved int64) (rows []raftlog.Row, err error) {
	b := db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	if _, err := replica.Stage(db, b, d.Replicas[0].NodeId, d, resolved); err != nil {
		return nil, err
	}
	for staged := b.Reader(); ; {
		_, key, value, ok, err := staged.Next()
		if !ok {
			return rows, err
		}
		rows = append(rows, raftlog.Row{Key: bytes.Clone(key), Value: bytes.Clone(value)})
	}
}

// Discard removes the seed's files.
func (s *Seed) Discard() error { return s.in.Discard() }
