package router

import (
	"context"

	"github.com/hawser-kv/hawser/internal/background"
)

// Attach leaves the share of a response, if it is large, for who encodes the
// message (Attached).
func (r *Responses) Attach(message any, s *Share) {
	if s.Large() {
		// The encoded buffers have a cleanup that holds the share. If that led back to them, through the
		// call's context and its connection, they would never be collected.
		r.mu.Lock()
		s.pacer = nil
		r.mu.Unlock()
		r.attached.Store(message, s)
		r.nAttached.Add(1)
	}
}

// Attached returns the share of a message, nil if it is small. From then on it is
// the caller's, who releases it.
func (r *Responses) Attached(message any) *Share {
	if r.nAttached.Load() == 0 {
		return nil
	}
	s, ok := r.attached.LoadAndDelete(message)
	if !ok {
		return nil
	}
	r.nAttached.Add(-1)
	return s.(*Share)
}

// Sending says that the share's response goes to the network.
func (s *Share) Sending(ctx context.Context) {
	if s.Large() {
		s.of.Sending(ctx, s)
	}
}

// ReleaseAfter is Sending for a message of a stream. The share is released when the stream's ctx ends, if it was
// not before, because gRPC may keep what it does not send any more.
func (s *Share) ReleaseAfter(ctx context.Context) {
	s.Sending(ctx)
	stop := background.RuntimeOf(ctx).AfterEnd(ctx, s.Release)
	s.of.mu.Lock()
	if !s.released { // ctx may have ended
		s.stop = stop
	}
	s.of.mu.Unlock()
}

// Send calls send, which gives a message to a stream. The share is released once that is written.
func (s *Share) Send(ctx context.Context, message any, send func() error) error {
	if !s.Large() {
		return send()
	}
	s.ReleaseAfter(ctx)
	s.of.Attach(message, s)
	err := send()
	if s.of.Attached(message) != nil { // it was not encoded
		s.Release()
	}
	return err
}

// Waits returns a mark for WaitedSince.
func (r *Responses) Waits() uint64 { return r.waits.Load() }

// WaitedSince reports whether a response waits for room, or has since the mark was taken.
func (r *Responses) WaitedSince(mark uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.mu.queue.empty() || r.waits.Load() != mark
}
