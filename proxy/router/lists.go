package router

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/internal/spill"
)

// A list that outgrows the memory of responses and finds no scratch space has two last resorts, because a client
// such as Kubernetes repeats the same request for ever. If it is in key order and has no filters, it is *replayed*:
// measured first, and read again as it is sent. Any other may use the memory that the process has free.

// sourceOf returns what reads the rows of a list again at a revision, or nil if it cannot be replayed.
func (r *Router) sourceOf(req *pb.RangeRequest, revision int64) *spill.Source {
	if !mvcc.IsPlainList(req) {
		return nil
	}
	read := func(from []byte, rows int64) ([]*mvccpb.KeyValue, []byte, error) {
		// The call's context may have ended, although its response is still being sent.
		ctx, cancel := context.WithTimeout(context.Background(), r.cfg.RequestTimeout)
		defer cancel()
		rest := &pb.RangeRequest{Key: from, RangeEnd: req.RangeEnd, Revision: revision, KeysOnly: req.KeysOnly, Serializable: req.Serializable}
		s := r.newStream(ctx, placementpb.Unchecked, rest, maxMessageBytes/2)
		page, err := s.read(ctx, rows)
		return page.kvs, s.next, err
	}
	return &spill.Source{First: req.Key, Read: read}
}

type listKey struct{}

// WithLargeList returns a context under which a Range request may exceed the limit. The response must go
// to the network without another copy.
func WithLargeList(ctx context.Context) context.Context {
	return context.WithValue(ctx, listKey{}, true)
}

// SetHeadroom lets one list at a time exceed the limit, for as long as has reports that the process can take
// so many more bytes. has may block for a garbage collection. Call it before the first request.
func (r *Responses) SetHeadroom(has func(bytes int64) bool) { r.headroom = has }

// ErrHeadroomWithheld accompanies the error of a list that may fit once an overload has ended.
var ErrHeadroomWithheld = errors.New("router: an overloaded node lets no list exceed the limit")

// exceed gives a share that has outgrown its ceiling free memory of the process: a list,
// or a tenant's response that is within the limit. It first takes all of its ceiling, so no other share can
// do the same, or only one of another tenant. An overloaded node gives none: its garbage collector needs the
// free memory, and would otherwise run continuously and stall every client.
func (s *Share) exceed() error {
	ceiling := s.ceiling()
	if !s.mayExceed && s.used > s.of.limit || s.of.headroom == nil {
		return &ResponseTooLargeError{Bytes: s.used, Max: s.of.limit}
	}
	if s.overloaded() {
		return errors.Join(ErrHeadroomWithheld, &ResponseTooLargeError{Bytes: s.used, Max: s.of.limit})
	}
	if s.room < ceiling {
		if err := s.grow(ceiling); err != nil {
			return err
		}
	}
	room := s.used + s.used/32
	if !s.of.headroom(room - s.room + s.encoding + s.of.limit - ceiling) {
		return &ResponseTooLargeError{Bytes: s.used, Max: s.room}
	}
	s.of.mu.Lock()
	defer s.of.mu.Unlock()
	if s.released {
		return ErrNoRoom
	}
	s.of.mu.held += room - s.room
	s.held, s.room = s.held+room-s.room, room
	return nil
}
