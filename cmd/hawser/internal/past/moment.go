package past

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/hawser-kv/hawser/internal/feature"
	"github.com/hawser-kv/hawser/internal/timing/durations"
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
	time     time.Time
	age      time.Duration
}

// IsZero reports whether the moment was not given.
func (m *Moment) IsZero() bool { return m.text == "" }

func (m *Moment) String() string { return m.text }

// Type implements pflag.Value.
func (*Moment) Type() string { return "when" }

// Set implements pflag.Value.
func (m *Moment) Set(text string) error {
	revision, revisionErr := strconv.ParseInt(text, 10, 64)
	at, timeErr := time.Parse(time.RFC3339, text)
	age, ageErr := durations.Parse(text)
	switch {
	case revisionErr == nil && revision < 1:
		return errors.New("revisions start at 1")
	case revisionErr == nil:
		*m = Moment{text: text, revision: revision}
	case timeErr == nil && !at.IsZero():
		*m = Moment{text: text, time: at}
	case ageErr == nil && age >= 0:
		*m = Moment{text: text, age: age}
	default:
		return errors.New("must be a revision, an age such as 10m, or an RFC 3339 time with a zone, such as 2026-01-31T08:30:00Z")
	}
	return nil
}

// Resolved is the revision that was the newest at a moment.
type Resolved struct {
	// Revision is the earliest that may have been, and Latest the latest.
	Revision, Latest int64
	// Time is zero if the moment was a revision.
	Time time.Time
	// Undated means that the time precedes all known dates, so that Revision is the first one.
	Undated bool
}

// Doubt says between which revisions an uncertain time lies. It is empty for a certain one.
func (r Resolved) Doubt() string {
	if r.Revision == r.Latest {
		return ""
	}
	return fmt.Sprintf("%s lies between revisions %d and %d; using %[2]d, the earlier.", r.Time.UTC().Format(TimeLayout), r.Revision, r.Latest)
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
	present := s.cluster.Revision
	if m.revision > present {
		return Resolved{}, fmt.Errorf("revision %d %w: the cluster is at revision %d", m.revision, ErrFuture, present)
	}
	if m.revision > 0 {
		return Resolved{Revision: m.revision, Latest: m.revision}, nil
	}
	at, now := m.time, s.now()
	if at.IsZero() {
		at = now.Add(-m.age)
	}
	if at.After(now.Add(futureSlack)) {
		return Resolved{}, fmt.Errorf("%s %w: the cluster's time is %s", m.text, ErrFuture, now.UTC().Format(TimeLayout))
	}
	if !at.Before(now) {
		return Resolved{Revision: present, Latest: present, Time: at}, nil
	}
	earliest, latest := s.marks.RevisionAt(at.UnixMilli())
	// The backups keep the marks that the cluster has thinned since.
	if earliest != latest && earliest < s.cluster.OldestState && (s.isCompacted() || latest == 0) {
		if _, err := s.listBackups(ctx); err != nil {
			return Resolved{}, err
		}
		earliest, latest = s.marks.RevisionAt(at.UnixMilli())
	}
	if earliest == 0 && len(s.cluster.Marks) == 0 {
		return Resolved{}, fmt.Errorf("%w: no revision is known for %s, so give a revision; %s", ErrNotKept, m.text, feature.RevisionTimes.Refusal())
	}
	if latest == 0 {
		latest = present
	}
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
	after, by := s.marks.DateOf(revision)
	if after != 0 {
		d.After = time.UnixMilli(after).UTC()
	}
	if by != 0 {
		d.By = time.UnixMilli(by).UTC()
	}
	return d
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
