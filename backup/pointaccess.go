package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
)

// pointAccess relates the users in a point's last file to the point's keys, which may be older (R16).
type pointAccess struct {
	// revision is the point's, and end that of its last file.
	revision, end int64
	// before has the users of the previous file. It is empty if there is none.
	before *auth.State
	// readableThrough is the last revision at which the point's keys were current, or readable as history.
	readableThrough int64
}

func usersOf(p *archive.Point) (*auth.State, error) {
	state, err := p.State()
	if err != nil {
		return nil, err
	}
	users, _, err := decodeAuth(state)
	return users, err
}

func newPointAccess(p *archive.Point, users *auth.State) (pointAccess, error) {
	file := p.File()
	a := pointAccess{revision: p.Revision, end: file.Revision, before: auth.New(), readableThrough: p.Revision}
	// The files of earlier releases do not record the floors of tenants.
	uncompacted := users.LastTenant() == 0
	if n := len(p.Files); n > 1 && p.Revision < file.Revision {
		previous := &archive.Point{Revision: p.Files[n-2].Revision, Files: p.Files[:n-1]}
		before, err := usersOf(previous)
		if err != nil {
			return a, err
		}
		a.before = before
		// An increment records no compaction above its start.
		uncompacted = uncompacted && file.Compacted < previous.Revision
	}
	if uncompacted {
		a.readableThrough = file.Revision
	}
	return a, nil
}

// date settles the grants without a date, in place. One that the previous file has too precedes the point,
// and one that it lacks counts as made at the end. Those of which it says nothing stay undated.
func (a pointAccess) date(grants []access.Grant) []access.Grant {
	earlier := map[string][]access.Grant{}
	for _, g := range a.before.Grants() {
		earlier[g.User] = append(earlier[g.User], g)
	}
	had := map[string]func(key, rangeEnd []byte) bool{}
	for user, held := range earlier {
		had[user] = auth.Coverage(held)
	}
	for i, g := range grants {
		switch {
		case !g.Undated:
		case a.revision == a.end, had[g.User] != nil && had[g.User](g.Start, g.RangeEnd()):
			grants[i].Undated = false
		case a.before.Enabled() && (g.Tenant == "" || a.before.Tenants().ByName(g.Tenant) != nil):
			grants[i].Since, grants[i].Undated = max(g.Since, a.end), false
		}
	}
	return grants
}

// checkAccess fails without consent if a restored user may never have been able to read a restored key.
// It warns of all users who may have got their access after the point. saved are those of its last file.
func (r *Restore) checkAccess(ctx context.Context, p *archive.Point, saved *auth.State) error {
	grants := r.Meta.Auth.Grants()
	if !slices.ContainsFunc(grants, func(g access.Grant) bool {
		return g.Since > p.Revision || g.Undated && p.Revision < p.File().Revision
	}) {
		return nil
	}
	a, err := newPointAccess(p, saved)
	if err != nil {
		return err
	}
	readers, later, exposed := access.NewReaders(a.date(grants), 0), access.ExposureReport{}, access.ExposureReport{}
	if err := r.eachKey(ctx, p, func(v *mvcc.Version) {
		for _, g := range readers.Of(v.Key) {
			if g.Since > p.Revision || g.Undated {
				later[g.User] = g
			}
			if g.Since > a.readableThrough {
				exposed[g.User] = g
			}
		}
	}); err != nil {
		return err
	}
	r.warnOfLaterAccess(p, later)
	if r.opts.AllowExposedKeys {
		return nil
	}
	remedy := "restore the end of a file with --time"
	if a.revision == a.end {
		remedy = "restore an earlier file with --time"
	}
	return exposed.Err(fmt.Sprintf("the backup's users are newer than revision %d", p.Revision), remedy)
}

func (r *Restore) warnOfLaterAccess(p *archive.Point, users access.ExposureReport) {
	if len(users) > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("These users can read restored keys, and may have got that access after revision %d: %v", p.Revision, users))
	}
}

// CheckReaders fails if one of a running cluster's grants covers a key of a prefix restore that its user
// could not read in the cluster of the backup. It calls current only if that had authentication on.
// It adds a warning for users whose access of that time has no date.
func (r *Restore) CheckReaders(ctx context.Context, p *archive.Point, current func() ([]access.Grant, error)) error {
	saved, err := usersOf(p)
	if err != nil || !saved.Enabled() {
		return err
	}
	grants, err := current()
	if err != nil || len(grants) == 0 {
		return err
	}
	a, err := newPointAccess(p, saved)
	if err != nil {
		return err
	}
	possible := slices.DeleteFunc(a.date(saved.Grants()), func(g access.Grant) bool { return g.Since > a.readableThrough })
	proven := slices.DeleteFunc(slices.Clone(possible), func(g access.Grant) bool { return g.Undated })
	grants = slices.DeleteFunc(grants, func(g access.Grant) bool { return saved.Admin(g.User) == nil })
	now, perhaps, surely := access.NewReaders(grants, 0), access.NewReaders(possible, 0), access.NewReaders(proven, 0)
	exposed, undated := access.ExposureReport{}, access.ExposureReport{}
	if err := r.eachKey(ctx, p, func(v *mvcc.Version) {
		for _, g := range now.Of(v.Key) {
			if !perhaps.Include(g.User, v.Key) {
				exposed[g.User] = g
			} else if !surely.Include(g.User, v.Key) {
				undated[g.User] = g
			}
		}
	}); err != nil {
		return err
	}
	r.warnOfLaterAccess(p, undated)
	return exposed.Err(fmt.Sprintf("the prefix has other readers than at revision %d of the backup", p.Revision), "take their access away first")
}

// eachKey visits the keys that exist at the point, in order. It may leave out their values.
func (r *Restore) eachKey(ctx context.Context, p *archive.Point, visit func(*mvcc.Version)) error {
	return r.eachSlice(ctx, Verifying, func(slice *SortedVersions, step func(int) error) error {
		return slice.Live(p.Revision, step, func(v *mvcc.Version) error {
			visit(v)
			return nil
		})
	})
}
