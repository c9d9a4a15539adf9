package spill

import (
	"bytes"
	"errors"
	"hash/crc32"
	"io"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// A page of a Replay ends when it has so many bytes or rows.
const (
	replayPageBytes = 256 << 10
	replayPageRows  = 2048
)

var errChanged = errors.New("spill: the rows of a response have changed since they were measured")

// ReplayError says why a page of a Replay cannot be read again. All that precedes it is whole rows.
type ReplayError struct{ Cause error }

func (e *ReplayError) Error() string { return "spill: cannot read a list again: " + e.Cause.Error() }
func (e *ReplayError) Unwrap() error { return e.Cause }

// Source is a list at a fixed revision. It returns so many rows from a key on, as they are sent, and the key
// at which the next rows begin. With onlyUnchanged, it reads the newest revision instead, and leaves out the rows that are newer than the list.
type Source func(from []byte, rows int64, onlyUnchanged bool) (kvs []*mvccpb.KeyValue, next []byte, err error)

// Replay takes the place of a scratch file for a list that can be read twice. It keeps only the sizes and checksums
// of what is written, and reads the rows from their source again when they are sent, a page at a time.
// Each Write must be one row, and all must come before the first ReadAt.
type Replay struct {
	source Source
	// first is the key at which the list begins.
	first []byte
	hold  func(bytes int64) error
	pages []replayPage
	// largest is the size of the largest page.
	largest int
	mu      struct {
		sync.Mutex
		cursor replayCursor
	}
}

type replayPage struct {
	rows     int64
	bytes    int
	checksum uint32
}

// replayCursor is the page that was read last.
type replayCursor struct {
	offset int64
	data   []byte
	// nextPage and nextKey say where to go on.
	nextPage int
	nextKey  []byte
}

// NewReplay returns an empty Replay of the rows of a RangeResponse, which begin at the key first. Write calls
// hold when sending will need more memory, and returns its error.
func NewReplay(first []byte, source Source, hold func(bytes int64) error) *Replay {
	return &Replay{first: first, source: source, hold: hold}
}

// Write measures a row.
func (r *Replay) Write(row []byte) (int, error) {
	if n := len(r.pages); n == 0 || r.pages[n-1].bytes >= replayPageBytes || r.pages[n-1].rows == replayPageRows {
		r.pages = append(r.pages, replayPage{})
	}
	page := &r.pages[len(r.pages)-1]
	page.rows++
	page.bytes += len(row)
	page.checksum = crc32.Update(page.checksum, crc32.IEEETable, row)
	growth := max(page.bytes-r.largest, 0)
	r.largest += growth
	return len(row), r.hold(2 * int64(growth)) // The rows of a page, and their encoding.
}

// ReadAt implements io.ReaderAt. It is meant for ascending offsets, and starts over for any other. The error is
// io.EOF or a *ReplayError.
func (r *Replay) ReadAt(p []byte, offset int64) (n int, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := &r.mu.cursor
	if at.nextPage == 0 || offset < at.offset {
		*at = replayCursor{nextKey: r.first}
	}
	for n < len(p) {
		if skip := offset + int64(n) - at.offset; skip < int64(len(at.data)) {
			n += copy(p[n:], at.data[skip:])
		} else if at.nextPage == len(r.pages) {
			return n, io.EOF
		} else if err := r.advance(at); err != nil {
			return n, &ReplayError{err}
		}
	}
	return n, nil
}

// advance moves a cursor to the next page. If the list's revision has been compacted, a page whose rows have not changed since can still be read.
func (r *Replay) advance(at *replayCursor) error {
	err := r.readPage(at, false)
	if errors.Is(err, mvcc.ErrCompacted) && r.readPage(at, true) == nil {
		return nil
	}
	return err
}

// readPage moves a cursor to the next page, if the source still has the rows that were written.
func (r *Replay) readPage(at *replayCursor, onlyUnchanged bool) error {
	page := r.pages[at.nextPage]
	rows, nextKey, err := r.source(at.nextKey, page.rows, onlyUnchanged)
	if err != nil {
		return err
	}
	encoded := bytes.NewBuffer(make([]byte, 0, page.bytes))
	writer := Writer{File: encoded}
	for _, kv := range rows {
		if err := writer.Write(kvsField, kv); err != nil {
			return err
		}
	}
	if encoded.Len() != page.bytes || crc32.ChecksumIEEE(encoded.Bytes()) != page.checksum {
		return errChanged
	}
	*at = replayCursor{offset: at.offset + int64(len(at.data)), data: encoded.Bytes(), nextPage: at.nextPage + 1, nextKey: nextKey}
	return nil
}

// Close does nothing.
func (*Replay) Close() error { return nil }
