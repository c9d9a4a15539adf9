package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/clock"
)

const (
	// TimeLayout is RFC 3339 with milliseconds.
	TimeLayout = "2006-01-02T15:04:05.000Z07:00"
	// futureSlack is how far a client's clock may be ahead of the cluster's.
	futureSlack = time.Minute
	// preciseWithin is the uncertainty up to which a date is shown as one time.
	preciseWithin = 2 * time.Second
)

// Moment is a revision, a timestamp or an age. It is a flag's value, whose zero value was not given.
type Moment struct {
	text     string
	revision int64
	time     clock.Timestamp
	age      time.Duration
}

// IsZero reports whether the moment was not given.
func (m *Moment) IsZero() bool { return m.text == "" }

func (m *Moment) String() string { return m.text }

// Type implements pflag.Value.
func (*Moment) Type() string { return "when" }

// Set implements pflag.Value.
func (m *Moment) Set(text string) error {
	revision, revisionErr := strconv.ParseInt(strings.TrimPrefix(text, "r"), 10, 64)
	at, timeErr := clock.ParseTimestamp(text, time.Now())
	age, ageErr := clock.ParseDuration(text)
	switch {
	case revisionErr == nil && revision < 1:
		return errors.New("revisions start at 1")
	case revisionErr == nil:
		*m = Moment{text: text, revision: revision}
	case timeErr == nil && !at.IsZero():
		*m = Moment{text: text, time: at}
	case ageErr == nil && age >= 0:
		*m = Moment{text: text, age: age}
	case timeErr != nil && !errors.Is(timeErr, clock.ErrTimestampSyntax):
		return timeErr
	default:
		return errors.New("must be a revision such as r120, an age such as 10m, or a time such as 14:05, 2026-01-31 or 2026-01-31T08:30:00Z")
	}
	return nil
}

// IsBareNumber reports whether the moment is a revision that was written without its r.
func (m *Moment) IsBareNumber() bool { return m.revision > 0 && m.text[0] != 'r' }

// Timestamp returns the zero value for a revision or an age.
func (m *Moment) Timestamp() clock.Timestamp { return m.time }

// Resolved is the revision that was the newest at a moment.
type Resolved struct {
	// Revision is the earliest that may have been, and Latest the latest.
	Revision, Latest int64
	// Time is zero if the moment was a revision.
	Time time.Time
	// Undated means that the time precedes all known dates, so that Revision is the first one.
	Undated bool
}

// now returns the cluster's date when the source was opened.
func (s *Source) now() time.Time {
	if n := len(s.marks); n > 0 && len(s.cluster.Marks) > 0 {
		return time.UnixMilli(s.marks[n-1].UnixMs)
	}
	return time.UnixMilli(s.cluster.UnixMs)
}

// Resolve finds a moment's revision. An age counts from the cluster's date. Errors: ErrFuture, ErrNotKept.
func (s *Source) Resolve(ctx context.Context, m Moment) (Resolved, error) {
	return s.resolve(ctx, m, s.revisionAt)
}

// ResolveChange is Resolve for the time of a change, which has a revision above Revision and up to Latest.
func (s *Source) ResolveChange(ctx context.Context, m Moment) (Resolved, error) {
	return s.resolve(ctx, m, func(at time.Time) (earliest, latest int64) {
		// A listing shows the date of the next mark, which stands for the revisions since the mark before.
		before, _ := s.marks.RevisionAt(at.UnixMilli() - 1)
		earliest, _ = s.revisionAt(at)
		if m.time.Precision == time.Millisecond && at.Equal(at.Truncate(time.Millisecond)) && before < earliest {
			return before, earliest
		}
		_, latest = s.revisionAt(at.Add(cmp.Or(m.time.Precision, time.Second)))
		return earliest, latest
	})
}

// revisionAt returns the bounds of the revision that was the newest at a time. Each is 0 if no mark gives it.
func (s *Source) revisionAt(at time.Time) (earliest, latest int64) {
	earliest, _ = s.marks.RevisionAt(at.UnixMilli())
	_, latest = s.observed.RevisionAt(at.Add(time.Millisecond - 1).UnixMilli())
	return earliest, latest
}

func (s *Source) resolve(ctx context.Context, m Moment, bounds func(time.Time) (earliest, latest int64)) (Resolved, error) {
	present := s.cluster.Revision
	if m.revision > present {
		return Resolved{}, fmt.Errorf("revision %d %w: the cluster is at revision %d", m.revision, ErrFuture, present)
	}
	if m.revision > 0 {
		return Resolved{Revision: m.revision, Latest: m.revision}, nil
	}
	at, now := m.time.Time, s.now()
	if at.IsZero() {
		at = now.Add(-m.age)
	}
	if at.After(now.Add(futureSlack)) {
		return Resolved{}, fmt.Errorf("%s %w: the cluster's time is %s", m.text, ErrFuture, now.UTC().Format(TimeLayout))
	}
	if !at.Before(now) {
		return Resolved{Revision: present, Latest: present, Time: at}, nil
	}
	earliest, latest := bounds(at)
	// The backups keep the marks that the cluster has thinned since.
	if earliest != latest && earliest < s.cluster.OldestState && (s.isCompacted() || latest == 0) {
		if _, err := s.listBackups(ctx); err != nil {
			return Resolved{}, err
		}
		earliest, latest = bounds(at)
	}
	if earliest == 0 && len(s.cluster.Marks) == 0 {
		return Resolved{}, fmt.Errorf("%w: no revision is known for %s, so give a revision", ErrNotKept, m.text)
	}
	latest = cmp.Or(latest, present)
	return Resolved{Revision: min(max(earliest, 1), present), Latest: min(latest, present), Time: at, Undated: earliest == 0}, nil
}

// RequireDated fails for a time that precedes all known dates. To go back to the first revision deletes every key,
// which must not rest on a guess.
func (s *Source) RequireDated(r Resolved) error {
	if !r.Undated {
		return nil
	}
	first := s.marks[0]
	return fmt.Errorf("%w: %s precedes the first known time, which is %s at revision %d; give a later time, or a revision",
		ErrNotKept, r.Time.UTC().Format(TimeLayout), time.UnixMilli(first.UnixMs).UTC().Format(TimeLayout), first.Revision)
}

// Date is when a revision was assigned: after After, and no later than By. Either is zero if it is unknown.
type Date struct{ After, By time.Time }

// DateOf returns a revision's date.
func (s *Source) DateOf(revision int64) (d Date) {
	after, _ := s.observed.DateOf(revision)
	_, by := s.marks.DateOf(revision)
	if after != 0 {
		d.After = time.UnixMilli(after - 1).UTC() // A mark's date is rounded up.
	}
	if by != 0 {
		d.By = time.UnixMilli(by).UTC()
	}
	return d
}

// Age returns how long ago a revision was assigned at least. known is false if it precedes all marks.
func (s *Source) Age(revision int64) (_ time.Duration, known bool) {
	by := s.DateOf(revision).By
	if by.IsZero() || revision < s.marks[0].Revision {
		return 0, false
	}
	return s.now().Sub(by), true
}

// String returns one time if the date is precise, and otherwise both ends around "..". An unknown end is left out.
func (d Date) String() string {
	switch {
	case d.After.IsZero() && d.By.IsZero():
		return "-"
	case d.After.IsZero():
		return ".." + d.By.Format(TimeLayout)
	case d.By.IsZero():
		return d.After.Format(TimeLayout) + ".."
	case d.By.Sub(d.After) > preciseWithin:
		return d.After.Format(TimeLayout) + ".." + d.By.Format(TimeLayout)
	}
	return d.By.Format(TimeLayout)
}

// Describe names a revision and its date in a sentence.
func (s *Source) Describe(revision int64) string {
	if by := s.DateOf(revision).By; !by.IsZero() {
		return fmt.Sprintf("revision %d (%s)", revision, by.Format(TimeLayout))
	}
	return fmt.Sprintf("revision %d", revision)
}
