package host

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// This file decides whether a snapshot fits on the disk, before it is written. One that would bring the node
// near its reserve is written as a patch, if the replica that it replaces can be the base.

// errRoomClaimed refuses a snapshot that fits once others have ended.
var errRoomClaimed = errors.New("host: other snapshots need the free disk space")

// room divides the free disk space among the snapshots that arrive. Safe for concurrent use.
type room struct {
	sync.Mutex
	claims map[*IncomingSnapshot]*claim
	// shortfalls has, by range, the last attempt that ran out of space although it was admitted.
	shortfalls map[uint64]shortfall
}

// claim is the space of one snapshot, in bytes.
type claim struct {
	expected, written int64
	urgent            bool
	// returned: its installation frees about as much.
	returned bool
}

// shortfall corrects the sender's estimate, so that the same snapshot is not written in vain again.
type shortfall struct {
	// Snapshots need about the same space while they cover span, and the local replica has resolved the same, or is absent.
	span               rangepb.Span
	resolved           int64
	announced, written int64
	patched            bool
}

// admit claims the space of a snapshot, and chooses how it is written. Errors: diskspace.ErrSnapshotTooLarge,
// errRoomClaimed, those of snapshot.Incoming.Patch.
func (i *IncomingSnapshot) admit(h *snapshot.Header) error {
	s := i.s
	local := s.h.Readers.Known(h.Group)
	canPatch := local != nil && local.Span().Covers(h.Span)
	whole, patch := i.need(h, canPatch)
	ample, available := s.h.Store.Disk().SnapshotRoom(false), i.available(h)
	borrowed := int64(s.BorrowedBytes())

	s.room.Lock()
	claimed := s.room.claimedLocked(i.urgent)
	patches := canPatch && (i.PrefersPatch || whole > ample-claimed)
	c := &claim{expected: whole, urgent: i.urgent, returned: local != nil && !patches}
	if patches {
		c.expected = patch
	}
	fits := c.expected <= available-claimed
	if fits {
		s.room.claims[i] = c
		delete(s.room.shortfalls, h.Group)
	}
	s.room.Unlock()

	switch {
	case c.expected > available+borrowed:
		return diskspace.SnapshotTooLarge(c.expected, available+borrowed)
	case !fits:
		return errRoomClaimed
	case patches:
		return i.beginPatch(h)
	}
	return nil
}

// need estimates the bytes that a snapshot would write as a whole copy, and as a patch. It errs on the low side,
// because an attempt corrects that.
func (i *IncomingSnapshot) need(h *snapshot.Header, canPatch bool) (whole, patch int64) {
	if whole = h.DiskBytes - h.DiskBytes/8; canPatch && whole > 0 {
		patch = max(whole-i.s.diskBytes(h.Span), 0)
	}
	resolved, _ := i.s.h.Readers.Resolved(h.Group)
	i.s.room.Lock()
	last, failed := i.s.room.shortfalls[h.Group]
	i.s.room.Unlock()
	if !failed || last.resolved != resolved || !h.Span.Covers(last.span) {
		return whole, patch
	}
	shrunk := max(last.announced-h.DiskBytes, 0)
	least := last.written + last.written/8 - shrunk
	if last.patched {
		patch = max(patch, least)
	}
	return max(whole, least), patch
}

// available returns how many more bytes a snapshot may write. One that only adds a replica gets less.
func (i *IncomingSnapshot) available(h *snapshot.Header) int64 {
	conf := h.Message.GetSnapshot().GetMetadata().GetConfState()
	votes := slices.Contains(conf.GetVoters(), h.Message.GetTo()) || slices.Contains(conf.GetVotersOutgoing(), h.Message.GetTo())
	return i.s.h.Store.Disk().SnapshotRoom(votes || !h.HasData || i.s.h.Readers.Known(h.Group) != nil)
}

// beginPatch keeps compactions from the span until the snapshot ends, and has it written as a patch.
func (i *IncomingSnapshot) beginPatch(h *snapshot.Header) (err error) {
	i.endPatch = i.s.cfg.Patching(h.Span)
	i.patches, err = i.in.Patch(i.s.h.cfg.DB)
	return err
}

// checkRoom notes what a snapshot has written, and returns diskspace.ErrSnapshotTooLarge once it must stop.
func (i *IncomingSnapshot) checkRoom(h *snapshot.Header, written int64) error {
	r := &i.s.room
	r.Lock()
	c := r.claims[i]
	if c != nil {
		c.written = written
	}
	r.Unlock()
	if i.available(h) >= 0 {
		return nil
	}
	if c != nil {
		resolved, _ := i.s.h.Readers.Resolved(h.Group)
		r.Lock()
		r.shortfalls[h.Group] = shortfall{span: h.Span, resolved: resolved, announced: h.DiskBytes, written: written, patched: i.patches}
		r.Unlock()
	}
	return fmt.Errorf("%w: the disk is nearly full", diskspace.ErrSnapshotTooLarge)
}

// releaseRoom ends what admit has begun. It may be called again.
func (i *IncomingSnapshot) releaseRoom() {
	i.s.room.Lock()
	delete(i.s.room.claims, i)
	i.s.room.Unlock()
	if i.endPatch != nil {
		i.endPatch()
		i.endPatch = nil
	}
}

// claimedLocked returns what the admitted snapshots have yet to write. An urgent one waits only for its like.
func (r *room) claimedLocked(urgent bool) (bytes int64) {
	for _, c := range r.claims { // in any order: it sums
		if c.urgent || !urgent {
			bytes += max(c.expected-c.written, 0)
		}
	}
	return bytes
}

// BorrowedBytes returns the disk space that snapshots take until they have replaced their replicas.
func (s *Snapshots) BorrowedBytes() (bytes uint64) {
	s.room.Lock()
	defer s.room.Unlock()
	for _, c := range s.room.claims { // in any order: it sums
		if c.returned {
			bytes += uint64(c.written)
		}
	}
	return bytes
}

// diskBytes estimates what the versions of a span take on this disk, in whole MiB.
func (s *Snapshots) diskBytes(span rangepb.Span) int64 {
	const mib = 1 << 20
	return s.cfg.Engine.LiveBytes(snapshot.VersionsOf(span)) / mib * mib
}
