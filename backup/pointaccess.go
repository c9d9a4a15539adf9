package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/exposure"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
)

// pointAccess relates the users in a point's last file to the point's keys, which may be older (R16).
type pointAccess struct {
	// undated is a revision by which all grants without a date had been made.
	undated int64
	// readableThrough is the last revision at which the point's keys were current, or readable as history.
	readableThrough int64
}

func usersOf(p *archive.Point) (*auth.State, error) {
	state, _, err := p.State()
	if err != nil {
		return nil, err
	}
	users, _, err := decodeAuth(state.Auth)
	return users, err
}

func newPointAccess(p *archive.Point, users *auth.State) (pointAccess, error) {
	file := p.File()
	a := pointAccess{undated: file.Revision, readableThrough: p.Revision}
	// No file records the floors of a cluster with tenants.
	uncompacted := users.LastTenant() == 0
	if n := len(p.Files); n > 1 && p.Revision < file.Revision {
		previous := &archive.Point{Revision: p.Files[n-2].Revision, Files: p.Files[:n-1]}
		before, err := usersOf(previous)
		if err != nil {
			return a, err
		}
		if before.Revision() == users.Revision() {
			a.undated = previous.Revision
		}
		// An increment records no compaction above its start.
		uncompacted = uncompacted && file.Compacted < previous.Revision
	}
	if uncompacted {
		a.readableThrough = file.Revision
	}
	return a, nil
}

// checkAccess fails without consent if a restored user may never have been able to read a restored key.
// It warns of all users who have got their access after the point.
func (r *Restore) checkAccess(ctx context.Context, p *archive.Point) error {
	grants := r.Meta.Auth.Grants()
	if !slices.ContainsFunc(grants, func(g auth.Grant) bool { return g.Since > p.Revision || g.Undated && p.Revision < p.File().Revision }) {
		return nil
	}
	saved, err := usersOf(p)
	if err != nil {
		return err
	}
	a, err := newPointAccess(p, saved)
	if err != nil {
		return err
	}
	readers, later, exposed := exposure.NewReaders(grants, a.undated), exposure.Report{}, exposure.Report{}
	if err := r.eachKey(ctx, p, func(key []byte) {
		for _, g := range readers.Of(key) {
			if g.Since > p.Revision {
				later[g.User] = g
			}
			if g.Since > a.readableThrough {
				exposed[g.User] = g
			}
		}
	}); err != nil {
		return err
	}
	if len(later) > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("These users can read restored keys, and may have got that access after revision %d: %v", p.Revision, later))
	}
	if r.opts.AllowExposedKeys {
		return nil
	}
	return exposed.Err(fmt.Sprintf("the backup's users are newer than revision %d", p.Revision), "restore the end of a file with --time")
}

// CheckReaders fails if one of a running cluster's grants covers a key of a prefix restore that its user
// could not read in the cluster of the backup. It calls current only if that had authentication on.
func (r *Restore) CheckReaders(ctx context.Context, p *archive.Point, current func() ([]auth.Grant, error)) error {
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
	proven := slices.DeleteFunc(saved.Grants(), func(g auth.Grant) bool {
		return g.Since > a.readableThrough || g.Undated && a.undated > a.readableThrough
	})
	grants = slices.DeleteFunc(grants, func(g auth.Grant) bool { return saved.Admin(g.User) == nil })
	now, then, exposed := exposure.NewReaders(grants, 0), exposure.NewReaders(proven, 0), exposure.Report{}
	if err := r.eachKey(ctx, p, func(key []byte) {
		for _, g := range now.Of(key) {
			if !then.Include(g.User, key) {
				exposed[g.User] = g
			}
		}
	}); err != nil {
		return err
	}
	return exposed.Err(fmt.Sprintf("the prefix has other readers than at revision %d of the backup", p.Revision), "take their access away first")
}

// eachKey visits the keys that exist at the point, in order.
func (r *Restore) eachKey(ctx context.Context, p *archive.Point, visit func(key []byte)) error {
	return r.eachLive(p.Revision, func(int) error { return ctx.Err() }, func(v *mvcc.Version) error {
		visit(v.Key)
		return nil
	})
}
