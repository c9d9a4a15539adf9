package follow

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// This file keeps track of how far the source's revision can have come, which a forced promotion must pass.

// sightSource notes the source's revision for the next report. It does so also for a source that was restored or
// replaced, because clients may have seen its revisions.
func (s *Session) sightSource(t *background.Task) error {
	asked := s.date(t).UnixMilli()
	revision, err := s.source.Revision(t)
	if err != nil {
		return fmt.Errorf("read the source's revision: %w", err)
	}
	s.firstSighting.Store(&clock.Mark{UnixMs: asked, Revision: revision})
	dates, err := s.target.SourceDates(t)
	if err != nil {
		return fmt.Errorf("read the dates of the source's revisions: %w", err)
	}
	// The source's dates are compared only with each other, so its clock need not agree with this cluster's.
	s.firstSighting.Store(&clock.Mark{UnixMs: asked, Revision: max(revision, bump.Present(dates))})
	return nil
}

// bumpBasisOf returns the one mark that a record has, or none.
func bumpBasisOf(record *adminpb.FollowRecord) clock.Marks {
	basis, _ := clock.DecodeMarks(record.BumpBasis) // The last report will do.
	return basis
}

// RaiseBumpBasis records a dated revision of the source, unless the recorded one gives a bump that is as high.
func (d *Draft) RaiseBumpBasis(seen clock.Mark) {
	if seen.UnixMs <= 0 || seen.Revision <= 0 {
		return
	}
	for _, recorded := range bumpBasisOf(d.Record) {
		at := max(recorded.UnixMs, seen.UnixMs) + 1
		if bump.Line(recorded, at) >= bump.Line(seen, at) {
			return
		}
	}
	d.Record.BumpBasis = clock.Marks{seen}.Encode()
}

// ForcedRevision returns the revision at which a forced promotion continues by default. known is the highest one that
// the followed history is known to have reached.
func ForcedRevision(record *adminpb.FollowRecord, known int64, now time.Time) int64 {
	lastHeard := clock.Mark{UnixMs: record.Report.HeardUnixMs, Revision: known}
	basis := bump.Basis(append(bumpBasisOf(record), lastHeard))
	return bump.Revision(known, basis, now.UnixMilli())
}
