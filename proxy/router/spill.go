package router

import (
	"context"
	"errors"
	"io"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/internal/spill"
)

// A response that outgrows its part of the memory, or waits for it in vain, is evaluated again into a
// scratch file. If the disk cannot hold it either, the rules of lists.go apply.

// ScratchFile holds the rows of one response.
type ScratchFile interface {
	io.WriteCloser
	io.ReaderAt
}

// translator turns a stored row into the one that a client sees.
type translator interface {
	Row(stored *mvccpb.KeyValue) (*mvccpb.KeyValue, error)
}

type storedRows struct{}

func (storedRows) Row(kv *mvccpb.KeyValue) (*mvccpb.KeyValue, error) { return kv, nil }

// sortEntryBytes is the memory of a row in the index of a sort.
const sortEntryBytes = 16

// maySpill reports whether the response is in memory and can move to a file or a replay.
func (s *Share) maySpill() bool {
	return s.translator != nil && !s.spills && (s.of.CreateFile != nil || s.source != nil)
}

// isShed reports whether the response is rejected where it would spill. An overloaded node sheds a list
// that is no page, because reading it twice and writing it would stall every client.
func (s *Share) isShed() bool {
	return s.mayExceed && !s.page && !s.client.Host && s.overloaded()
}

// settle reports whether a share that has waited in vain gets a last try, in which it spills.
func (s *Share) settle() bool {
	if !s.maySpill() || s.isShed() {
		return false
	}
	s.spills = true
	s.waited = true
	s.room = max(s.room, smallResponseBytes)
	return true
}

// outgrow spills or sheds a response that needs more memory than it can get.
func (s *Share) outgrow() error {
	if s.isShed() {
		return errors.Join(ErrHeadroomWithheld, ErrTooManyRequests)
	}
	return s.restart(true)
}

// restart returns the error that has the request evaluated again at once, into a file or into memory.
func (s *Share) restart(spills bool) error {
	s.spills = spills
	s.restarts = true
	pause(s.pacer)
	return ErrNoRoom
}

// takeRestart reports whether the last evaluation ended with restart, and then empties the share. A read
// repeats on its open view, because a long first evaluation may have used up its time for waiting.
func (s *Share) takeRestart() bool {
	if s == nil || !s.restarts {
		return false
	}
	s.restarts = false
	s.empty()
	s.again()
	return true
}

// CreateFile gives the share its scratch file, which it closes when it is released. call is the
// one that the response answers. Within Responses.Try, it and the file's writes wait for scratch space.
func (s *Share) CreateFile(call context.Context) (ScratchFile, error) {
	s.belongsTo(call)
	return s.createFile()
}

func (s *Share) createFile() (ScratchFile, error) {
	if s.of.CreateFile == nil {
		return nil, spill.ErrUnavailable
	}
	s.identify()
	created, err := s.of.CreateFile(s.client.Principal)
	if err != nil {
		return nil, s.contended(err)
	}
	file := &sharedFile{created, s}
	s.file.Store(file)
	return file, nil
}

// sharedFile has its response wait while others hold the scratch space.
type sharedFile struct {
	ScratchFile
	of *Share
}

func (f *sharedFile) Write(p []byte) (int, error) {
	n, err := f.ScratchFile.Write(p)
	return n, f.of.contended(err)
}

// contended turns spill.ErrBusy into the error that has the response wait, and start over.
func (s *Share) contended(err error) error {
	if !errors.Is(err, spill.ErrBusy) {
		return err
	}
	s.scratch.busy = true
	pause(s.pacer)
	return ErrNoRoom
}

// File returns the scratch file of the response, or nil if it has none or is released.
func (s *Share) File() io.ReaderAt {
	if file := s.file.Load(); file != nil {
		return file
	}
	return nil
}

func (s *Share) closeFile() {
	if file := s.file.Swap(nil); file != nil {
		_ = file.Close() // Nobody needs its content.
	}
}

// spill returns the mvcc.Spill for one evaluation, or nil if that keeps its rows in memory.
func (s *Share) spill() mvcc.Spill {
	if s == nil || !s.spills {
		return nil
	}
	return &spilledRows{share: s}
}

// spilledRows implements mvcc.Spill. It creates the file for the first row.
type spilledRows struct {
	share  *Share
	file   ScratchFile
	writer spill.Writer
}

// open creates the file, or the replay, for rows that are the given field.
func (r *spilledRows) open(field protowire.Number) (err error) {
	switch s := r.share; {
	case r.file != nil:
	case s.replays:
		r.file = spill.NewReplay(*s.source, s.translator.Row, field, func(bytes int64) error { return s.holdBytes(0, bytes) })
		s.file.Store(&sharedFile{r.file, s})
	default:
		r.file, err = s.createFile()
	}
	r.writer.File = r.file
	return r.fallBack(err)
}

// fallBack has the response replayed, or else returns it to memory, if the error says that the disk cannot hold it.
func (r *spilledRows) fallBack(err error) error {
	if !errors.Is(err, spill.ErrUnavailable) {
		return err
	}
	s := r.share
	s.replays = s.source != nil
	if !s.replays {
		s.translator = nil
	}
	return s.restart(s.replays)
}

func (r *spilledRows) Append(list []*mvccpb.KeyValue, field protowire.Number, stored *mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	if err := r.open(field); err != nil {
		return nil, err
	}
	kv, err := r.share.translator.Row(stored)
	if err != nil {
		return nil, err
	}
	before := r.writer.Size
	list, err = r.writer.Append(list, field, kv)
	if err != nil {
		return nil, r.fallBack(err)
	}
	return list, r.share.holdBytes(r.writer.Size-before, 0)
}

func (r *spilledRows) Stage(kv *mvccpb.KeyValue) (int64, error) {
	if err := r.open(protowire.MinValidNumber); err != nil {
		return 0, err
	}
	if err := r.share.holdBytes(0, sortEntryBytes); err != nil {
		return 0, err
	}
	position := r.writer.Size
	return position, r.fallBack(r.writer.Write(protowire.MinValidNumber, kv))
}

func (r *spilledRows) Staged(position int64) (*mvccpb.KeyValue, error) {
	kv, err := spill.ReadRow(r.file, position)
	return kv, r.fallBack(err)
}

// Borrow lends at most half of the share's ceiling, which the response holds until it is sent.
func (r *spilledRows) Borrow(bytes int64) bool {
	s := r.share
	s.identify()
	used := s.used + bytes
	if used > s.room && (used > s.ceiling()/2 || s.grow(used+smallResponseBytes) != nil) {
		return false
	}
	s.used = used
	return true
}

func (r *spilledRows) Repay(bytes int64) { r.share.used -= bytes }
