package router

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
)

type pacerKey struct{}

// WithPacer returns a context under which DoShared and RangeStream pace their reading. It is only
// for requests that change nothing, because a write is evaluated under latches.
func WithPacer(ctx context.Context, p *admission.Scanner) context.Context {
	return context.WithValue(ctx, pacerKey{}, p)
}

func pacerFrom(ctx context.Context) *admission.Scanner {
	p, _ := ctx.Value(pacerKey{}).(*admission.Scanner)
	return p
}

// Pacer implements mvcc.Holder.
func (s *Share) Pacer() mvcc.Pacer {
	if s == nil || s.pacer == nil {
		return nil
	}
	return s.pacer
}

// pause gives up the response's turn at admission, before a wait. The share may be nil.
func (s *Share) pause() {
	if p := s.Pacer(); p != nil {
		p.Pause()
	}
}

// overloaded reports whether the admission that paces the response is rejecting requests.
func (s *Share) overloaded() bool { return s.pacer != nil && s.pacer.Overloaded() }
