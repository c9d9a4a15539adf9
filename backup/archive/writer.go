package archive

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"filippo.io/age"
	"github.com/golang/snappy"

	"github.com/hawser-kv/hawser/mvcc"
)

// Writer builds one file, which readers do not see. Finish it with Commit or Discard.
type Writer struct {
	// TakesOver makes a full backup its own Summary.TookOver.
	TakesOver bool

	dir      *Dir
	backup   string
	sequence int
	// file has no upload until the first block is written.
	file output
	// encrypter is nil unless the file is encrypted. It writes to file.
	encrypter io.WriteCloser

	block, packed []byte
	versions      int64
	witnesses     Witnesses
}

// output counts and hashes what is uploaded.
type output struct {
	upload Upload
	sum    hash.Hash
	size   int64
}

func (o *output) Write(b []byte) (int, error) {
	o.sum.Write(b)
	o.size += int64(len(b))
	return o.upload.Write(b)
}

// NewWriter returns the writer of a full backup, and chooses its ID.
func (d *Dir) NewWriter() (*Writer, error) {
	id, err := d.newID()
	return d.newWriter(id, 0), err
}

// NewIncrement returns the writer of the file that follows parent.
func (d *Dir) NewIncrement(parent *Head) *Writer {
	return d.newWriter(parent.File.Backup, parent.File.Sequence+1)
}

func (d *Dir) newWriter(backup string, sequence int) *Writer {
	return &Writer{dir: d, backup: backup, sequence: sequence, file: output{sum: sha256.New()}}
}

// Next returns the writer of the file that will follow this one.
func (w *Writer) Next() *Writer { return w.dir.newWriter(w.backup, w.sequence+1) }

// Versions returns the number of versions that were added.
func (w *Writer) Versions() int64 { return w.versions }

// Size returns the number of bytes that were written.
func (w *Writer) Size() int64 { return w.file.size }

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

// begin starts the upload.
func (w *Writer) begin() (err error) {
	if w.file.upload, err = w.dir.Create(fileName(w.backup, w.sequence)); err != nil {
		return err
	}
	recipients := w.dir.location.Recipients
	preamble := binary.BigEndian.AppendUint32([]byte(magic), fileFormat)
	_, err = w.file.Write(binary.BigEndian.AppendUint32(preamble, crc32.Checksum(preamble, castagnoli)))
	if err == nil && !recipients.Empty() {
		// age writes its header in small pieces, and does not wrap every error.
		var header bytes.Buffer
		target := &struct{ io.Writer }{&header}
		if w.encrypter, err = age.Encrypt(target, recipients.keys...); err == nil {
			target.Writer = &w.file
			_, err = header.WriteTo(target)
		}
	}
	return err
}

// flush writes the buffered versions.
func (w *Writer) flush() (err error) {
	if w.file.upload == nil {
		err = w.begin()
	}
	if err == nil && len(w.block) > 0 {
		var out io.Writer = &w.file
		if w.encrypter != nil {
			out = w.encrypter
		}
		err = w.writeBlock(out, w.block)
	}
	w.block = w.block[:0]
	return err
}

func (w *Writer) writeBlock(out io.Writer, payload []byte) error {
	room := blockHeaderBytes + snappy.MaxEncodedLen(len(payload))
	w.packed = slices.Grow(w.packed[:0], room)[:room]
	packed := snappy.Encode(w.packed[blockHeaderBytes:], payload)
	binary.BigEndian.PutUint32(w.packed, uint32(len(packed)))
	binary.BigEndian.PutUint32(w.packed[4:], crc32.Checksum(packed, castagnoli))
	_, err := out.Write(w.packed[:blockHeaderBytes+len(packed)])
	return err
}

// Head is the end of a backup: its last file and the state that it reaches.
type Head struct {
	File  *File
	State State
	// Started is the time of the full backup, and Marks are its marks.
	Started time.Time
	Marks   []byte
}

// Commit makes the file durable and gives it its name. The file follows parent, or starts a new
// backup if parent is nil. The caller sets ClusterID, Revision, Compacted and Time of s. A new
// backup may also name its Lineage, Forked, TookOver and Interval.
func (w *Writer) Commit(parent *Head, s Summary, state State) (_ *Head, err error) {
	defer w.Discard()
	var old State
	started, marks := s.Time, s.Marks
	if err := w.flush(); err != nil {
		return nil, err
	}
	if parent == nil {
		if s.Backup = w.backup; s.Lineage == "" {
			s.Lineage = s.Backup
		}
		if w.TakesOver {
			s.TookOver = s.Backup
		}
	} else {
		if !w.dir.SameRecipients(parent) {
			return nil, errors.New("an increment must have the recipients of its full backup")
		}
		p := parent.File
		started, marks = parent.Started, parent.Marks
		s.Interval = p.Interval
		s.Forked, s.TookOver = p.Forked, p.TookOver
		s.Backup, s.Sequence, s.Parent, s.Lineage, s.After, old = p.Backup, p.Sequence+1, p.digest, p.Lineage, p.Revision, parent.State
		s.DatesInOrder = p.datesInOrder() && !s.Time.Before(p.Time)
		for _, witness := range p.Witnesses {
			w.witnesses = w.witnesses.offer(witness)
		}
	}
	s.Versions, s.Witnesses, s.Interval = w.versions, w.witnesses, cmp.Or(w.dir.location.Interval, s.Interval)
	stored := state
	if recipients := w.dir.location.Recipients; !recipients.Empty() {
		s.Recipients, s.Witnesses, s.LastChange = recipients.digest, nil, w.lastChange(parent, s.Revision)
		// A full backup always has the field, so that a wrong key shows before the versions are read.
		if parent == nil || !state.sameAuth(old) {
			if stored.Auth, err = recipients.seal(state.Auth); err != nil {
				return nil, err
			}
		}
	}
	summary, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	file, err := w.finish(stored.appendChanges(nil, old), summary)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(summary, &file.Summary); err != nil || !file.valid() || file.Name() != file.name {
		return nil, fmt.Errorf("the summary of %s is invalid", s.Name())
	}
	if err := w.file.upload.Commit(); err != nil {
		return nil, err
	}
	return &Head{File: file, State: state, Started: started, Marks: marks}, nil
}

// lastChange returns Summary.LastChange.
func (w *Writer) lastChange(parent *Head, revision int64) []byte {
	if n := len(w.witnesses); n > 0 && w.witnesses[n-1].Revision == revision {
		return changeSum(w.backup, w.witnesses[n-1])
	} else if parent != nil && parent.File.Revision == revision {
		return parent.File.LastChange
	}
	return nil
}

// finish writes what follows the versions. The result has no summary.
func (w *Writer) finish(state, summary []byte) (*File, error) {
	if w.encrypter != nil {
		if err := w.encrypter.Close(); err != nil {
			return nil, err
		}
	}
	f := &File{location: w.dir.location, name: fileName(w.backup, w.sequence), stateAt: w.file.size}
	if err := w.writeBlock(&w.file, state); err != nil {
		return nil, err
	}
	f.summaryAt = w.file.size
	if err := w.writeBlock(&w.file, summary); err != nil {
		return nil, err
	}
	if _, err := w.file.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(f.stateAt)), uint64(f.summaryAt))); err != nil {
		return nil, err
	}
	f.digest = w.file.sum.Sum(nil)
	_, err := w.file.Write(f.digest)
	f.Size = w.file.size
	return f, err
}

// Discard removes what is unfinished. It may follow Commit.
func (w *Writer) Discard() {
	if w.file.upload != nil {
		w.file.upload.Discard()
		w.file.upload = nil
	}
}
