package archive

import (
	"fmt"
	"slices"
)

// Find is Catalog.Find for the location's backups. It reads both ends of each backup, and the files
// in between only where the result depends on them, so its work does not grow with the retained
// increments. Errors: ErrNotCovered, ErrDamaged, and ErrEmpty if Selector.Without leaves no backup.
func (l Location) Find(s Selector) (*Point, error) {
	c, _, err := l.survey()
	if err != nil {
		return nil, err
	}
	c.Backups = slices.DeleteFunc(c.Backups, func(b *Backup) bool { return s.Without != 0 && b.last != nil && b.last.ClusterID == s.Without })
	for _, b := range c.Backups {
		if len(b.Files) == 0 || !s.Time.IsZero() && !b.endsShowDates(s.Time, c.now.Add(dateSlack)) {
			if err := b.complete(); err != nil {
				return nil, err
			}
		}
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
		if !b.outlined {
			return p, nil
		}
		// A corrupt file in it may change the result.
		if err := b.complete(); err != nil {
			return nil, err
		}
	}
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
		switch last := b.last; {
		case last == nil:
		case i < at:
			inherited = inherited && (last.Lineage != own.Lineage || b.first.Revision >= p.Revision)
		default:
			newest, otherCluster = &last.Summary, otherCluster || last.ClusterID != own.ClusterID || last.Forked && last.Lineage != own.Lineage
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
