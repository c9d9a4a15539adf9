package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/golang/snappy"

	"github.com/hawser-kv/hawser/mvcc"
)

// Writer builds one file under a temporary name. Finish it with Commit or Discard.
type Writer struct {
	dir *Dir
	// file is nil until the first block is written.
	file   *os.File
	sum    hash.Hash
	size   int64
	syncer syncer

	block, packed []byte
	versions      int64
	witnesses     Witnesses
}

// NewWriter returns a writer of a new file in the directory.
func (d *Dir) NewWriter() *Writer { return &Writer{dir: d, sum: sha256.New()} }

// Versions returns the number of versions that were added.
func (w *Writer) Versions() int64 { return w.versions }

// Size returns the number of bytes that were written.
func (w *Writer) Size() int64 { return w.size }

// Add appends a version. Versions may come in any order.
func (w *Writer) Add(v *mvcc.Version) error {
	if !validVersion(v) {
		return fmt.Errorf("the version of key %.200q at revision %d is invalid", v.Key, v.Revision)
	}
	w.versions++
	w.witnesses = w.witnesses.offer(Witness{
		Key: v.Key, Revision: v.Revision, Sub: v.Sub, Version: v.Number, ValueCRC: crc32.Checksum(v.Value, castagnoli),
	})
	if w.block = appendVersion(w.block, v); len(w.block) < blockBytes {
		return nil
	}
	return w.flush()
}

// flush writes the buffered versions.
func (w *Writer) flush() (err error) {
	if w.file == nil {
		if w.file, err = w.dir.createPartial(); err != nil {
			return writeError(err)
		}
		preamble := binary.BigEndian.AppendUint32([]byte(magic), fileFormat)
		if err := w.write(binary.BigEndian.AppendUint32(preamble, crc32.Checksum(preamble, castagnoli))); err != nil {
			return err
		}
	}
	if len(w.block) > 0 {
		err = w.writeBlock(w.block)
	}
	w.block = w.block[:0]
	return err
}

func (w *Writer) writeBlock(payload []byte) error {
	room := blockHeaderBytes + snappy.MaxEncodedLen(len(payload))
	w.packed = slices.Grow(w.packed[:0], room)[:room]
	packed := snappy.Encode(w.packed[blockHeaderBytes:], payload)
	binary.BigEndian.PutUint32(w.packed, uint32(len(packed)))
	binary.BigEndian.PutUint32(w.packed[4:], crc32.Checksum(packed, castagnoli))
	return w.write(w.packed[:blockHeaderBytes+len(packed)])
}

func (w *Writer) write(b []byte) error {
	w.sum.Write(b)
	_, err := w.file.Write(b)
	if w.size += int64(len(b)); err == nil {
		err = w.syncer.grown(w.file, w.size)
	}
	return writeError(err)
}

func writeError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cannot write the backup: %w; earlier files are intact, so check the disk and run the command again", err)
}

// Head is the end of a backup: its last file and the state that it reaches.
type Head struct {
	File  *File
	State State
	// Started is the time of the full backup.
	Started time.Time
}

// Commit makes the file durable and gives it its name. The file follows parent, or starts a new
// backup if parent is nil. The caller sets ClusterID, Revision, Compacted and Time of s. A new
// backup may also name its Lineage.
func (w *Writer) Commit(parent *Head, s Summary, state State) (_ *Head, err error) {
	defer w.Discard()
	var old State
	started := s.Time
	if parent == nil {
		if s.Backup, err = w.dir.newID(); err != nil {
			return nil, err
		}
		_ = w.dir.removeAbandoned(false) // A follower locks only once. The next Lock reports a failure.
		if s.Lineage == "" {
			s.Lineage = s.Backup
		}
	} else {
		p := parent.File
		started = parent.Started
		s.Backup, s.Sequence, s.Parent, s.Lineage, s.After, old = p.Backup, p.Sequence+1, p.digest, p.Lineage, p.Revision, parent.State
		for _, witness := range p.Witnesses {
			w.witnesses = w.witnesses.offer(witness)
		}
	}
	s.Versions, s.Witnesses = w.versions, w.witnesses
	summary, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	if err := w.finish(state.appendChanges(nil, old), summary); err != nil {
		return nil, err
	}
	if err := w.dir.publish(w.file.Name(), s.Name()); err != nil {
		return nil, err
	}
	file, err := readSummary(filepath.Join(w.dir.path, s.Name()))
	if err != nil {
		return nil, err
	}
	return &Head{File: file, State: state, Started: started}, nil
}

func (w *Writer) finish(state, summary []byte) error {
	if err := w.flush(); err != nil {
		return err
	}
	var offsets []byte
	for _, payload := range [][]byte{state, summary} {
		offsets = binary.BigEndian.AppendUint64(offsets, uint64(w.size))
		if err := w.writeBlock(payload); err != nil {
			return err
		}
	}
	if err := w.write(offsets); err != nil {
		return err
	}
	if err := w.write(w.sum.Sum(nil)); err != nil {
		return err
	}
	if err := w.file.Sync(); err != nil {
		return writeError(err)
	}
	return writeError(w.file.Close())
}

// Discard removes the temporary file. It may follow Commit.
func (w *Writer) Discard() {
	if w.file != nil {
		_, _ = w.file.Close(), os.Remove(w.file.Name()) // The next Lock removes what is left.
		w.file = nil
	}
}
