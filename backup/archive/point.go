package archive

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Point is one revision of a backup.
type Point struct {
	Revision int64
	// Files are those that a restore reads. The last one holds Revision.
	Files []*File

	// directory has all backups of the catalog in which the point was found.
	directory []*Backup
}

// End returns the newest point of the backup. Files must not be empty.
func (b *Backup) End() *Point { return &Point{Revision: b.Last().Revision, Files: b.Files} }

// File returns the last file of the point.
func (p *Point) File() *File { return p.Files[len(p.Files)-1] }

// Size returns the total size of the point's files.
func (p *Point) Size() (size int64) {
	for _, f := range p.Files {
		size += f.Size
	}
	return size
}

// Dates returns, in no order, the dated revisions that the point's whole location shows. The other backups there may
// be of clusters that were restored before, or whose clock was ahead.
func (p *Point) Dates() (dates []clock.Mark) {
	ends := []*File{p.Files[0], p.File()}
	for _, b := range p.directory {
		if b.last != nil {
			ends = append(ends, b.first, b.last)
		}
	}
	for _, f := range ends {
		marks, _ := clock.DecodeMarks(f.Marks) // The file's own date will do.
		marks = append(marks, clock.Mark{UnixMs: f.Time.UnixMilli(), Revision: f.Revision})
		dates = append(dates, bump.Basis(marks)...)
	}
	return dates
}

// State returns the state of the last file.
func (p *Point) State() (s State, _ error) {
	for _, f := range p.Files {
		if err := f.applyState(&s); err != nil {
			return State{}, err
		}
	}
	return s, nil
}

// Users returns those of State.
func (p *Point) Users() (*placementpb.AuthSnapshot, error) {
	state, err := p.State()
	if err != nil {
		return nil, err
	}
	return state.Users()
}

// Versions visits the versions up to the point's revision, in no order, and verifies all files.
// What it has visited may be used only if it returns nil. A version is valid during the call.
// progress is told how many more bytes were read, and its error ends the reading.
func (p *Point) Versions(progress func(bytes int) error, visit func(*mvcc.Version) error) error {
	for _, f := range p.Files {
		err := f.readVersions(progress, func(v *mvcc.Version) error {
			if v.Revision > p.Revision {
				return nil
			}
			return visit(v)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Selector chooses a point. The zero value chooses the newest.
type Selector struct {
	// Backup, unless empty, is the ID of the only backup to consider.
	Backup string
	// At most one of Revision and Time is set.
	Revision int64
	Time     time.Time
	// Keys, unless nil, are the only ones that will be read, so Revision may be one at which others are compacted.
	Keys Keys
	// Without, unless 0, is the ID of a cluster whose backups Location.Find leaves out.
	Without uint64
}

// Keys are some keys of a backup.
type Keys interface {
	// FirstRevision returns the oldest revision at which a full backup has all of them.
	FirstRevision(full *File) (int64, error)
}

// Find returns the selected point. It never falls back to an older point because of damage, and
// refuses a choice that is ambiguous. Errors: ErrNotCovered, ErrDamaged.
func (c *Catalog) Find(s Selector) (*Point, error) {
	p, err := c.find(s)
	if err == nil {
		p.directory = c.Backups
	}
	return p, err
}

func (c *Catalog) find(s Selector) (*Point, error) {
	backups := slices.Clone(c.Backups)
	slices.Reverse(backups)
	if s.Backup != "" {
		if backups = slices.DeleteFunc(backups, func(b *Backup) bool { return b.ID != s.Backup }); len(backups) == 0 {
			return nil, notCovered("with the ID %q", s.Backup)
		}
	}
	switch {
	case s.Revision != 0:
		return s.atRevision(backups)
	case !s.Time.IsZero():
		return atTime(backups, s.Time, cmp.Or(c.now, time.Now()))
	}
	b, err := newest(backups)
	switch {
	case err != nil:
		return nil, err
	case b.Problem != nil:
		return nil, b.problemWithHint()
	}
	return b.End(), nil
}

func notCovered(format string, args ...any) error {
	return fmt.Errorf("%w %s; 'hawser backup list' shows what can be restored", ErrNotCovered, fmt.Sprintf(format, args...))
}

func (b *Backup) problemWithHint() error {
	if len(b.Files) == 0 {
		return fmt.Errorf("%w, or choose another backup with --backup", b.Problem)
	}
	return fmt.Errorf("%w, or restore what precedes it with --revision %d", b.Problem, b.Last().Revision)
}

// atRevision takes backups from the newest to the oldest. It asks for the history of s.Keys only if no backup
// has that of all keys, because the answer needs decryption.
func (s Selector) atRevision(backups []*Backup) (*Point, error) {
	// later end at or after the revision.
	later := slices.DeleteFunc(slices.Clone(backups), func(b *Backup) bool { return len(b.Files) == 0 || b.Last().Revision < s.Revision })
	hasAllKeys := func(b *Backup) bool { return b.FirstRevision() <= s.Revision }
	if s.Keys == nil || len(later) == 0 || slices.ContainsFunc(later, hasAllKeys) {
		return choosePoint(backups, s.Revision, hasAllKeys)
	}
	first, oldest := make(map[*Backup]int64), int64(math.MaxInt64)
	for _, b := range later {
		revision, err := s.Keys.FirstRevision(b.Files[0])
		if err != nil {
			return nil, err
		}
		first[b], oldest = revision, min(oldest, revision)
	}
	p, err := choosePoint(backups, s.Revision, func(b *Backup) bool { return first[b] <= s.Revision })
	if oldest > s.Revision && errors.Is(err, ErrNotCovered) {
		return nil, notCovered("for revision %d, because some or all of these keys are compacted at revision %d", s.Revision, oldest)
	}
	return p, err
}

// choosePoint takes backups from the newest to the oldest. It prefers a backup that was running at
// the revision to one that has it as history, because its leases and users are of that time.
func choosePoint(backups []*Backup, revision int64, reachesBack func(*Backup) bool) (*Point, error) {
	var best *Backup
	// newer are the backups after best that may hold the revision behind their damage.
	var newer []*Backup
	for _, b := range backups {
		switch beyond := len(b.Files) == 0 || revision > b.Last().Revision; {
		case beyond && b.Problem != nil && best == nil:
			newer = append(newer, b)
		case beyond || !reachesBack(b):
		case best != nil && best.Last().Lineage != b.Last().Lineage:
			return nil, fmt.Errorf("%w for revision %d without doubt: %s and %s may be of different clusters, so choose one with --backup", ErrAmbiguous, revision, b.ID, best.ID)
		case best == nil || best.Files[0].Revision > revision:
			best = b
		}
	}
	switch {
	case best != nil:
		for _, b := range newer {
			if len(b.Files) == 0 || b.Last().Lineage != best.Last().Lineage {
				return nil, fmt.Errorf("%w; the older backup %s has revision %d but may be of another cluster, so name it with --backup to use it",
					b.Problem, best.ID, revision)
			}
		}
		last := slices.IndexFunc(best.Files, func(f *File) bool { return f.Revision >= revision })
		return &Point{Revision: revision, Files: best.Files[:last+1]}, nil
	case len(newer) > 0:
		return nil, newer[0].problemWithHint()
	}
	return nil, notCovered("for revision %d", revision)
}

// atTime returns the newest file that was saved at or before t.
func atTime(backups []*Backup, t, now time.Time) (*Point, error) {
	// saved counts the files of each backup that were.
	saved := make(map[string]int)
	for _, all := range timelinesOf(backups) {
		files, err := all.upTo(t, now)
		if err != nil {
			return nil, err
		}
		for _, f := range files {
			saved[f.Backup]++
		}
	}
	var cut Catalog
	for _, b := range backups {
		if saved[b.ID] > 0 || len(b.Files) == 0 {
			cut.Backups = append(cut.Backups, b.asOf(t, saved[b.ID]))
		}
	}
	if len(cut.Backups) == 0 {
		return nil, notCovered("at or before %s", t.Format(time.RFC3339Nano))
	}
	return cut.find(Selector{})
}

// asOf returns the backup as it was at t, when it had so many of its files. Its problem stays if the
// damaged file may have been saved by then.
func (b *Backup) asOf(t time.Time, files int) *Backup {
	cut := *b
	if files < len(b.Files) || files > 0 && b.Last().Time.Equal(t) {
		cut.Files, cut.Problem = b.Files[:files], nil
		cut.last = cut.Last()
	}
	return &cut
}
