package router

import "context"

// OnSending has f called for each large response that goes to the network, with its call's context.
func (r *Responses) OnSending(f func(context.Context, *Share)) { r.sending.Store(&f) }

// Sending says that the share's response goes to the network.
func (s *Share) Sending(ctx context.Context) {
	if f := s.of.sending.Load(); f != nil && s.Large() {
		(*f)(ctx, s)
	}
}

// Waits returns a mark for WaitedSince.
func (r *Responses) Waits() uint64 { return r.waits.Load() }

// WaitedSince reports whether a response waits for room, or has since the mark was taken.
func (r *Responses) WaitedSince(mark uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.mu.queue.empty() || r.waits.Load() != mark
}
