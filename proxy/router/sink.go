package router

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// A response that outgrows its part of the memory, or waits for it in vain, is evaluated again into a scratch file.
//
// A list that finds no scratch space has two last resorts, because a client such as Kubernetes repeats the same
// request for ever. If it is in key order and has no filters, it is *replayed*: measured first, and read again as it
// is sent. Any other may use the memory that the process has free (Share.exceed).

// sink is where the rows of a response go.
type sink struct {
	place rowPlace
	// translator is nil unless the response may leave memory.
	translator translator
	// list is zero unless the response is that of a Range call.
	list rangeCall
	file atomic.Pointer[ScratchFile]
}

type rowPlace uint8

const (
	inMemory rowPlace = iota
	inFile
	inReplay
)

// errOtherSink ends an evaluation whose rows must go to another place.
var errOtherSink = errors.New("router: the response takes another place")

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

// rangeCall is a Range call, which can be read again at its revision.
type rangeCall struct {
	r        *Router
	req      *pb.RangeRequest
	revision int64
	// mayExceed: it runs under WithLargeList.
	mayExceed bool
}

type listKey struct{}

// WithLargeList returns a context under which a Range request may exceed the limit. The response must go
// to the network without another copy.
func WithLargeList(ctx context.Context) context.Context {
	return context.WithValue(ctx, listKey{}, true)
}

// readAgain implements spill.Source for a list that is replayed.
func (s *sink) readAgain(from []byte, rows int64, onlyUnchanged bool) (kvs []*mvccpb.KeyValue, next []byte, err error) {
	l := &s.list
	// The call's context may have ended, although its response is still being sent.
	ctx, cancel := background.WithTimeout(context.Background(), l.r.cfg.RequestTimeout)
	defer cancel()
	rest := &pb.RangeRequest{Key: from, RangeEnd: l.req.RangeEnd, Revision: l.revision, KeysOnly: l.req.KeysOnly, Serializable: l.req.Serializable}
	if onlyUnchanged {
		rest.Revision = 0
	}
	stream := l.r.newStream(ctx, placementpb.Unchecked, rest, maxMessageBytes/2)
	for more := true; more && int64(len(kvs)) < rows; {
		page, err := stream.read(ctx, rows-int64(len(kvs)))
		if err != nil {
			return nil, nil, err
		}
		more = page.more
		kvs = append(kvs, slices.DeleteFunc(page.kvs, func(kv *mvccpb.KeyValue) bool { return kv.ModRevision > l.revision })...)
	}
	for i := 0; err == nil && i < len(kvs); i++ {
		kvs[i], err = s.translator.Row(kvs[i])
	}
	return kvs, stream.next, err
}

// maySpill reports whether the response is in memory and can move to a file or a replay.
func (s *Share) maySpill() bool {
	return s.translator != nil && s.place == inMemory && (s.of.CreateFile != nil || mvcc.IsPlainList(s.list.req))
}

// isShed reports whether the response is rejected where it would spill. An overloaded node sheds a list
// that is no page, because reading it twice and writing it would stall every client.
func (s *Share) isShed() bool {
	return s.list.mayExceed && !mvcc.IsPage(s.list.req) && !s.client.Host && s.overloaded()
}

// outgrow spills or sheds a response that needs more memory than it can get.
func (s *Share) outgrow() error {
	if s.isShed() {
		return errors.Join(ErrHeadroomWithheld, ErrTooManyRequests)
	}
	s.place = inFile
	return errOtherSink
}

// CreateFile gives the share its scratch file, which it closes when it is released. Within Responses.Make, it
// and the file's writes wait for scratch space.
func (s *Share) CreateFile() (ScratchFile, error) {
	if s.of.CreateFile == nil {
		return nil, spill.ErrUnavailable
	}
	s.identify()
	file, err := s.of.CreateFile(s.client.Principal)
	if err == nil {
		s.file.Store(&file)
	}
	return file, err
}

// File returns the scratch file of the response, or nil if it has none or is released.
func (s *sink) File() io.ReaderAt {
	if file := s.file.Load(); file != nil {
		return *file
	}
	return nil
}

func (s *sink) closeFile() (hadOne bool) {
	file := s.file.Swap(nil)
	if file != nil {
		_ = (*file).Close() // Nobody needs its content.
	}
	return file != nil
}

// spill returns the mvcc.Spill for one evaluation, or nil if that keeps its rows in memory.
func (s *Share) spill() mvcc.Spill {
	if s == nil || s.place == inMemory {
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

// open creates the file, or the replay.
func (r *spilledRows) open() (err error) {
	switch s := r.share; {
	case r.file != nil:
	case s.place == inReplay:
		r.file = spill.NewReplay(s.list.req.Key, s.readAgain, func(bytes int64) error { return s.holdBytes(0, bytes) })
		s.file.Store(new(r.file))
	default:
		r.file, err = s.CreateFile()
	}
	r.writer.File = r.file
	return r.fallBack(err)
}

// fallBack has the response replayed, or else returns it to memory, if the error says that the disk cannot hold it.
func (r *spilledRows) fallBack(err error) error {
	if !errors.Is(err, spill.ErrUnavailable) {
		return err
	}
	if s := r.share; mvcc.IsPlainList(s.list.req) {
		s.place = inReplay
	} else {
		s.place, s.translator = inMemory, nil
	}
	return errOtherSink
}

func (r *spilledRows) Append(list []*mvccpb.KeyValue, field protowire.Number, stored *mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	if err := r.open(); err != nil {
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
	if err := r.open(); err != nil {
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
