package archive

import (
	"fmt"
	"slices"
	"time"
)

// Find is Catalog.Find for the location's backups. It reads both ends of each backup, and the files
// in between only where the result depends on them, so its work does not grow with the retained
// increments. Errors: ErrNotCovered, ErrDamaged, and ErrEmpty if Selector.Without leaves no backup.
func (l Location) Find(s Selector) (*Point, error) {
	chains, extents, _, err := l.survey()
	if err != nil {
		return nil, err
	}
	c := &Catalog{now: time.Now()}
	for _, i := range rank(extents).order {
		if last := extents[i].last; s.Without != 0 && last != nil && last.ClusterID == s.Without {
			continue
		}
		b := chains[i].outline(extents[i])
		if len(b.Files) == 0 || !s.Time.IsZero() && !b.endsShowDates(s.Time, c.now.Add(dateSlack)) {
			if err := b.complete(); err != nil {
				return nil, err
			}
		}
		c.Backups = append(c.Backups, b)
	}
	if len(c.Backups) == 0 {
		return nil, fmt.Errorf("%w in %s but those of cluster %x", ErrEmpty, l.Store, s.Without)
	}
	for {
		p, err := c.Find(s)
		if err != nil {
			return nil, err
		}
		b := c.Backups[p.position()]
		if b.unread == nil {
			return p, nil
		}
		// A corrupt file in it may change the result.
		if err := b.complete(); err != nil {
			return nil, err
		}
	}
}

// outline returns the backup with only its first and last file, or with none if the names or these
// two files show a problem.
func (c chain) outline(e extent) *Backup {
	b, last := &Backup{ID: c.id, extent: e, unread: &c}, len(c.objects)-1
	if e.last != nil && e.first.Sequence == 0 && e.last.Sequence == last && c.objects[last].Name == e.last.Name() {
		b.Files = []*File{{Summary: *e.first}, {Summary: *e.last}}
	}
	return b
}

// full returns the first file. That of an outline is read for this, since it has only a summary.
func (b *Backup) full() (*File, error) {
	if b.unread == nil {
		return b.Files[0], nil
	}
	return b.unread.location.readSummary(b.unread.objects[0])
}

// complete replaces an outline by the summaries of all files.
func (b *Backup) complete() error {
	if b.unread == nil {
		return nil
	}
	whole, err := b.unread.load()
	if err == nil {
		b.Files, b.Problem, b.unread = whole.Files, whole.Problem, nil
	}
	return err
}

// position returns the index of the point's backup in its directory.
func (p *Point) position() int {
	return slices.IndexFunc(p.directory, func(b *Backup) bool { return b.ID == p.File().Backup })
}

// Successor returns the location's newest file if that may be of a cluster which was restored from
// this point, and otherwise nil. Any other cluster with a newer backup may have been. After a restore
// that keeps the history, the point is also found in the restored cluster's own oldest backup.
func (p *Point) Successor(keepsHistory bool) *Summary {
	at, own := p.position(), p.File()
	var newest *Summary
	otherCluster := false
	// A lineage whose number is above 1 has followed another.
	inherited := keepsHistory && numberOf(own.Lineage) > 1 && p.Revision <= p.Files[0].Revision
	for i, b := range p.directory {
		switch last := b.extent.last; {
		case last == nil:
		case i < at:
			inherited = inherited && (last.Lineage != own.Lineage || b.extent.first.Revision >= p.Revision)
		default:
			newest, otherCluster = last, otherCluster || last.ClusterID != own.ClusterID || last.Forked && last.Lineage != own.Lineage
		}
	}
	if otherCluster || inherited && newest != nil && newest.Revision > p.Revision {
		return newest
	}
	return nil
}

// EndAt makes the point end with the nth file of its backup, and reports whether that file exists
// and holds the revision. Later files with the same revision may have other users and leases.
func (p *Point) EndAt(n int) bool {
	files := p.directory[p.position()].Files
	if n < len(p.Files) || n > len(files) {
		return false
	}
	p.Files = files[:n]
	return true
}
