package snapshot

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// ErrBaseChanged says that a replica has changed since a patch for it began. The next attempt may succeed.
var ErrBaseChanged = errors.New("snapshot: the replica has changed while a patch for it arrived")

// patch is a merge join of a stream's versions with those of the local replica, its base. It writes the rows that
// the base lacks, and a deletion for each that only the base has. One ingest of these leaves the
// stream's versions, as an excise and a whole copy would.
type patch struct {
	db *pebble.DB
	// applied is the base's index.
	applied uint64
	tables  *engine.Tables
	// changed has the head key of each user key whose versions differ.
	changed mvcc.Outline

	// base is at the first local row that is not joined yet. It is open only during a chunk, because an
	// iterator keeps obsolete files on the disk.
	base *pebble.Iterator
	// last is the stream's last version, or else the lower bound of the span.
	last []byte
	// baseHead is the last head row that the base had, and changedHead the last entry of changed.
	baseHead, changedHead, scratch []byte
}

// Patch has only the differences from the local replica written, so that the snapshot needs little disk space. Call it
// after the first chunk. It reports false, and changes nothing, if that is too late or the replica lacks keys of the span.
//
// The caller keeps compactions from removing versions, from before the call until after Install.
// Install fails with ErrBaseChanged if the replica has changed otherwise. Errors: ErrPending, those of damage.
func (in *Incoming) Patch(db *pebble.DB) (ok bool, err error) {
	if in.rows > 0 || !in.header.HasData {
		return false, nil
	}
	applied, err := baseIndex(db, in.header)
	if err != nil || applied == 0 {
		return false, err
	}
	// A later deletion would raise the index.
	if pending, err := mvcc.PendingIn(db, in.header.Span.Start, in.header.Span.End); err != nil {
		return false, err
	} else if pending {
		return false, ErrPending
	}
	in.patch = &patch{db: db, applied: applied, tables: &in.versions, last: bytes.Clone(in.lower)}
	in.patch.changed.Create = in.createScratch
	in.outline.Close()
	in.versions.Options.WritingToLowestLevel = false // or Pebble would mark the deletions as obsolete, and hide them
	return true, nil
}

// baseIndex returns the applied index of the local replica, or 0 unless it has all keys of a snapshot.
func baseIndex(db *pebble.DB, h *Header) (uint64, error) {
	saved, err := replica.Load(db, h.Group)
	if errors.Is(err, replica.ErrNoReplica) {
		return 0, nil
	}
	if err != nil || !saved.Descriptor.Span().Covers(h.Span) {
		return 0, err
	}
	applied, err := raftlog.ReadApplied(db, h.Group)
	return applied.Index, err
}

// checkBase returns ErrBaseChanged unless the base still has the rows that were joined.
func (p *patch) checkBase(h *Header) error {
	applied, err := baseIndex(p.db, h)
	if err == nil && applied != p.applied {
		return fmt.Errorf("%w: its index was %d, and is %d", ErrBaseChanged, p.applied, applied)
	}
	return err
}

// add joins the stream's next version. upper ends the versions that are installed.
func (p *patch) add(key, value, upper []byte) error {
	if err := p.deleteBelow(key, upper); err != nil {
		return err
	}
	p.last = append(p.last[:0], key...)
	if p.base.Valid() && bytes.Equal(p.base.Key(), key) {
		local, err := p.base.ValueAndErr()
		if err != nil {
			return err
		}
		same := bytes.Equal(local, value)
		p.base.Next()
		if same {
			return nil
		}
	}
	if err := p.noteChange(key); err != nil {
		return err
	}
	return p.tables.Set(key, value)
}

// deleteBelow deletes the base's versions below a key that are not joined yet.
func (p *patch) deleteBelow(key, upper []byte) (err error) {
	if p.base == nil {
		if p.base, err = p.db.NewIter(&pebble.IterOptions{UpperBound: upper}); err != nil {
			return err
		}
		if p.base.SeekGE(p.last) && bytes.Equal(p.base.Key(), p.last) {
			p.base.Next()
		}
	}
	for ; p.base.Valid() && bytes.Compare(p.base.Key(), key) < 0; p.base.Next() {
		local := p.base.Key()
		if mvcc.IsHeadKey(local) {
			p.baseHead = append(p.baseHead[:0], local...)
			continue
		}
		if err := p.noteChange(local); err != nil {
			return err
		}
		if err := p.tables.Delete(local); err != nil {
			return err
		}
	}
	return p.base.Error()
}

// noteChange precedes each row that is written. The first for a user key deletes its head row, which sorts before
// its versions, and lists the key, so that its derived rows are made again.
func (p *patch) noteChange(version []byte) error {
	head, ok := mvcc.AppendHeadKeyOf(p.scratch[:0], version)
	if !ok {
		return fmt.Errorf("%w: row %x is not a version", ErrStream, version)
	}
	p.scratch = head
	if bytes.Equal(head, p.changedHead) {
		return nil
	}
	p.changedHead = append(p.changedHead[:0], head...)
	p.changed.Add(head, nil)
	if !bytes.Equal(head, p.baseHead) {
		return nil
	}
	return p.tables.Delete(head)
}

// endChunk closes the base's iterator.
func (p *patch) endChunk() error {
	base := p.base
	if base == nil {
		return nil
	}
	p.base = nil
	return base.Close()
}
