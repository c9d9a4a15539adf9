package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/mvcc"
)

// dateSlack is how far the clocks of a cluster's servers may differ.
const dateSlack = 2 * time.Second

// backups are those of one location that hold this cluster's history.
type backups struct {
	// location is empty if none is known.
	location string
	own      []*archive.Backup
	// kept has, for each of own, the oldest and the newest revision at which it has the source's keys.
	kept [][2]int64
	// fulls and increments ascend by their last revision.
	fulls, increments []part
	// scheduled is the revision that the scheduled backups had reached before these were listed.
	scheduled int64
	// patienceEnds is zero until the next of them is awaited.
	patienceEnds time.Time
}

// part is a file that has all changes with after < revision <= file.Revision.
type part struct {
	file  *archive.File
	after int64
}

// listBackups reads the catalog once. Without a location, the result is empty.
func (s *Source) listBackups(ctx context.Context) (*backups, error) {
	if s.backups != nil {
		return s.backups, nil
	}
	b := &backups{location: cmp.Or(s.cfg.Location, s.cluster.BackupUrl)}
	b.scheduled = s.cluster.ScheduledBackups.GetRevision()
	if b.location != "" {
		catalog, err := s.cfg.List(ctx, b.location)
		if err == nil {
			err = s.adopt(ctx, b, catalog)
		} else if s.cfg.Location == "" && errors.Is(err, archive.ErrEmpty) {
			err = nil // The first scheduled backup is not finished.
		} else if s.cfg.Location == "" {
			err = fmt.Errorf("%s, and the scheduled backups cannot be read from here (name a copy with --backups): %w", s.lack(), err)
		}
		if err != nil {
			return nil, err
		}
	}
	s.backups = b
	return b, nil
}

// lack says why the source needs backups.
func (s *Source) lack() string {
	if s.withoutKeys {
		return "the keys must come from a backup"
	}
	return "the history is compacted"
}

// adopt takes the backups of this cluster, and their marks.
func (s *Source) adopt(ctx context.Context, b *backups, catalog *archive.Catalog) error {
	// A scheduled backup may have been written since the source was opened.
	cluster, clusterMarks, err := s.describe(ctx, 0)
	if err != nil {
		return err
	}
	marks, foreign := slices.Clone(s.observed), 0
	var fileDates []clock.Mark
	for _, listed := range catalog.Backups {
		if listed.Problem != nil {
			s.cfg.Warn(listed.Problem.Error())
		}
		own := *listed
		// A cluster that was founded again or rolled back has the same ID, but reached the file's revision later.
		if n := slices.IndexFunc(own.Files, func(f *archive.File) bool {
			after, _ := clusterMarks.DateOf(f.Revision)
			return f.ClusterID != cluster.ClusterId || f.Revision > cluster.Revision || f.Time.Add(dateSlack).UnixMilli() < after
		}); n >= 0 {
			own.Files = own.Files[:n]
		}
		if len(own.Files) > 0 && !s.withoutKeys && (!cluster.OfTenant || own.Last().Revision >= cluster.OldestState) {
			// A user who may not read the witnesses has only the dates above.
			if has, err := s.online().HasHistory(ctx, &own); err == nil && !has {
				own.Files = nil
			}
		}
		if len(own.Files) < len(listed.Files) {
			foreign++
		}
		if len(own.Files) == 0 {
			continue
		}
		first, err := s.cover.inBackup().FirstRevision(own.Files[0])
		if err != nil { // This backup may not be needed.
			first = own.FirstRevision()
		}
		if err != nil && !s.withoutKeys { // The newest state needs no history.
			s.cfg.Warn(fmt.Sprintf("Backup %s is not used below revision %d: %v", own.ID, first, err))
		}
		b.add(&own, first)
		for _, f := range own.Files {
			saved, _ := clock.DecodeMarks(f.Marks) // The file's own date will do.
			if marks = append(marks, saved...); len(saved) == 0 {
				fileDates = append(fileDates, clock.Mark{UnixMs: f.Time.UnixMilli() + 1, Revision: f.Revision})
			}
		}
	}
	if foreign > 0 {
		s.cfg.Warn(fmt.Sprintf("%d of the backups in %s have the history of another cluster or tenant, which is not used", foreign, b.location))
	}
	byEnd := func(x, y part) int { return cmp.Compare(x.file.Revision, y.file.Revision) }
	slices.SortStableFunc(b.fulls, byEnd)
	slices.SortStableFunc(b.increments, byEnd)
	// The present stays the last mark.
	now := s.now().UnixMilli()
	isLater := func(m clock.Mark) bool { return m.UnixMs > now }
	s.observed = clock.UnionOfMarks(slices.DeleteFunc(marks, isLater))
	s.marks = clock.UnionOfMarks(slices.Concat(s.observed, slices.DeleteFunc(fileDates, isLater)))
	return nil
}

func (s *Source) online() online.Cluster {
	return online.Cluster{Conn: s.cfg.Conn, Timeout: s.cfg.Timeout, OfTenant: s.cluster.OfTenant}
}

func (b *backups) add(own *archive.Backup, first int64) {
	b.own = append(b.own, own)
	b.kept = append(b.kept, [2]int64{first, own.Last().Revision})
	b.fulls = append(b.fulls, part{own.Files[0], first - 1})
	for _, f := range own.Files[1:] {
		if f.Revision > f.After {
			b.increments = append(b.increments, part{f, f.After})
		}
	}
}

// at returns the part that has a revision, and prefers an increment because that is smaller. Without one it
// returns the newest part before the revision, or the zero value.
func (b *backups) at(revision int64) (_ part, covers bool) {
	var before part
	for _, parts := range [][]part{b.increments, b.fulls} {
		i := sort.Search(len(parts), func(i int) bool { return parts[i].file.Revision >= revision })
		if i < len(parts) && parts[i].after < revision {
			return parts[i], true
		}
		if i > 0 && (before.file == nil || parts[i-1].file.Revision > before.file.Revision) {
			before = parts[i-1]
		}
	}
	return before, false
}

// coverage lists the revisions at which the backups have the source's keys.
func (b *backups) coverage() string {
	spans := slices.SortedFunc(slices.Values(b.kept), func(x, y [2]int64) int { return cmp.Compare(x[0], y[0]) })
	var texts []string
	for i := 0; i < len(spans); {
		first, last := spans[i][0], spans[i][1]
		for ; i < len(spans) && spans[i][0] <= last+1; i++ {
			last = max(last, spans[i][1])
		}
		texts = append(texts, fmt.Sprintf("%d-%d", first, last))
	}
	return strings.Join(texts, ", ")
}

// minMeteredBytes is the size below which files are read too quickly for a progress bar.
const minMeteredBytes = 16 << 20

// quiet is the least total of a meter that never reports.
const quiet = math.MaxInt64

// meter reports the progress of a stage, if its total is at least some amount.
type meter struct {
	progress           func(backup.Stage, float64)
	stage              backup.Stage
	least, done, total int64
}

// advance counts finished work. A nil meter ignores it.
func (m *meter) advance(n int64) {
	if m == nil {
		return
	}
	if m.done += n; m.total >= m.least {
		m.progress(m.stage, min(float64(m.done)/float64(m.total), 1))
	}
}

// readFile visits the wanted versions of the source's keys in one file, up to a revision and in no order. They may be used
// only if it returns nil.
func (s *Source) readFile(ctx context.Context, f *archive.File, upTo int64, m *meter, wanted func(*mvcc.Version) bool, visit func(*mvcc.Version) error) error {
	point := archive.Point{Revision: upTo, Files: []*archive.File{f}}
	return point.Versions(func(bytes int) error {
		m.advance(int64(bytes))
		return ctx.Err()
	}, func(v *mvcc.Version) error {
		if !s.cfg.Keys.Includes(v.Key) || !wanted(v) {
			return nil
		}
		return visit(v)
	})
}
