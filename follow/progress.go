package follow

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// The task reports each ReportInterval, or each idleReportInterval while nothing changes.
	ReportInterval     = time.Second
	idleReportInterval = 5 * time.Second
	maxSamples         = 1024
)

// job names the origin of an error in the status. The first job that fails is shown.
type job int

const (
	jobChanges job = iota
	jobFences
	jobRelease
	jobAuth
	jobLeases
	jobUpkeep
	jobs
)

// sample is a revision that the source had reached at or after a time.
type sample struct {
	asked    time.Time
	revision int64
}

// progress collects what the tasks of a session report. It is safe for concurrent use. Its times are
// on the task's clock, so the differences within a report hold even if the date has jumped.
type progress struct {
	mu sync.Mutex
	// pending are the samples that the copy has not reached, oldest first.
	pending        []sample
	sourceRevision int64
	completeAt     time.Time
	heardAt        time.Time
	load           *adminpb.FollowLoad
	errors         [jobs]string
	// reachedSize is the source's at a revision that the copy has. nextSize waits to take its place.
	reachedSize, nextSize sizeSample
}

// resume continues from the last report of an earlier session.
func (p *progress) resume(last *adminpb.FollowReport, date, now time.Time) {
	reported := clock.Local(time.UnixMilli(last.UnixMs), date, now)
	local := func(unixMs int64) time.Time {
		if unixMs == 0 {
			return time.Time{}
		}
		return clock.Local(time.UnixMilli(unixMs), time.UnixMilli(last.UnixMs), reported)
	}
	p.completeAt = local(last.CompleteUnixMs)
	p.heardAt = local(last.HeardUnixMs)
	p.sourceRevision = last.SourceRevision
	p.errors[jobChanges] = last.Error
	p.reachedSize = sizeSample{compacted: last.SourceCompacted, usedBytes: last.SourceUsedBytes}
}

// heard notes that the source has answered.
func (p *progress) heard(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.heardAt = now
}

func (p *progress) sawSource(asked time.Time, revision int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.pending) == maxSamples {
		for i := range maxSamples / 2 {
			p.pending[i] = p.pending[2*i]
		}
		p.pending = p.pending[:maxSamples/2]
	}
	p.pending = append(p.pending, sample{asked, revision})
	p.sourceRevision = max(p.sourceRevision, revision)
}

// sawSize notes a sample, and returns the last one that a copy at the revision applied has reached.
func (p *progress) sawSize(size sizeSample, applied int64) sizeSample {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch waiting := p.nextSize.revision; {
	case size.revision <= applied:
		p.reachedSize, p.nextSize = size, sizeSample{}
	case waiting == 0:
		p.nextSize = size
	case waiting <= applied:
		p.reachedSize, p.nextSize = p.nextSize, size
	}
	return p.reachedSize
}

func (p *progress) behind(applied int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sourceRevision > applied
}

// setLoad takes the zero value for the end of the load.
func (p *progress) setLoad(l load.Progress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.load = nil; l.Stage != "" {
		p.load = &adminpb.FollowLoad{Stage: string(l.Stage), DoneBytes: l.Done, TotalBytes: l.Total}
	}
}

func (p *progress) setError(j job, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.errors[j] = ""; err != nil {
		p.errors[j] = Storable(err.Error())
	}
}

// report returns the state of a copy that has reached a revision.
func (p *progress) report(date, now time.Time, applied int64) *adminpb.FollowReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	reached := 0
	for ; reached < len(p.pending) && p.pending[reached].revision <= applied; reached++ {
		if asked := p.pending[reached].asked; p.errors[jobFences] == "" && asked.After(p.completeAt) {
			p.completeAt = asked
		}
	}
	p.pending = slices.Delete(p.pending, 0, reached)
	unixMs := func(local time.Time) int64 {
		if local.IsZero() {
			return 0
		}
		return date.Add(local.Sub(now)).Round(time.Millisecond).UnixMilli()
	}
	return &adminpb.FollowReport{
		UnixMs: unixMs(now), SourceRevision: max(p.sourceRevision, applied), LagRevisions: max(p.sourceRevision-applied, 0),
		CompleteUnixMs: unixMs(p.completeAt), Load: p.load, Error: cmp.Or(p.errors[:]...), HeardUnixMs: unixMs(p.heardAt),
		SourceUsedBytes: p.reachedSize.usedBytes, SourceCompacted: p.reachedSize.compacted,
	}
}

// fillReport puts the progress of the session and its target in a draft.
func (s *Session) fillReport(t *background.Task, d *Draft) {
	now := t.Now()
	report := s.progress.report(s.Date(now), now, s.writer.Revision())
	d.Record.Report, report.NodeId = report, s.NodeID
	d.Record.Marks = s.marks.Load()
	if seen := s.firstSighting.Load(); seen != nil {
		d.RaiseBumpBasis(*seen)
	}
	d.RaiseBumpBasis(clock.Mark{UnixMs: report.HeardUnixMs, Revision: report.SourceRevision})
	if p := d.Record.Promotion; p.GetStep() == stepComparing {
		p.ComparedKeys = s.comparedKeys.Load()
	}
	s.target.AddToReport(d)
}

// report replicates the progress, so that every node can show it.
func (s *Session) report(t *background.Task) error {
	return s.update(t, func(d *Draft) error {
		last := d.Record.Report
		s.fillReport(t, d)
		next := d.Record.Report
		idle := next.NodeId == last.NodeId && next.SourceRevision == last.SourceRevision && next.Error == last.Error &&
			next.LagRevisions+last.LagRevisions == 0 && proto.Equal(next.Load, last.Load) && !UnderWay(d.Record.Promotion) &&
			max(next.UnixMs-next.CompleteUnixMs, last.UnixMs-last.CompleteUnixMs) < ReportInterval.Milliseconds()
		if age := next.UnixMs - last.UnixMs; idle && 0 <= age && age < idleReportInterval.Milliseconds() {
			return ErrUnchanged
		}
		return nil
	})
}
