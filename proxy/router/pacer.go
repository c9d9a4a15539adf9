package router

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
)

// Pacer is admission's mvcc.Pacer.
type Pacer interface {
	mvcc.Pacer
	// Overloaded reports whether admission is rejecting requests.
	Overloaded() bool
}

type pacerKey struct{}

// WithPacer returns a context under which DoShared and RangeStream pace their reading. It is only
// for requests that change nothing, because a write is evaluated under latches.
func WithPacer(ctx context.Context, p Pacer) context.Context {
	return context.WithValue(ctx, pacerKey{}, p)
}

func pacerFrom(ctx context.Context) Pacer {
	p, _ := ctx.Value(pacerKey{}).(Pacer)
	return p
}

// Pacer implements mvcc.Holder.
func (s *Share) Pacer() mvcc.Pacer {
	if s == nil {
		return nil
	}
	return s.pacer
}

func pause(p mvcc.Pacer) {
	if p != nil {
		p.Pause()
	}
}

// overloaded reports whether the admission that paces the response is rejecting requests.
func (s *Share) overloaded() bool {
	return s.pacer != nil && s.pacer.Overloaded()
}

var _ mvcc.Holder = (*Share)(nil)
