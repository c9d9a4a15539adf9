package tenantapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/internal/tenancy/importlayout"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// Pin returns the versions that the tenant's snapshot would have, in key order. A tenant has one such pin at a time on a
// server, and loses it if it reads slowly.
func (b tenantBackup) Pin(ctx context.Context) (router.Point, tenancy.RetainedFloors, mvcc.PinnedVersions, error) {
	end, err := b.all.fullTurns.take(ctx, b.user.Space.ID())
	if err != nil {
		return router.Point{}, nil, nil, err
	}
	seen, err := b.pinAsSeen(ctx)
	if err != nil {
		end()
		return router.Point{}, nil, nil, err
	}
	return seen.at, nil, newBoundedPin(ctx, seen, end), nil
}

// pinAsSeen pins the tenant. A stream begins with its compacted revision, so while that is the last change of an import
// (R18), an earlier pin is read to find that change.
func (b tenantBackup) pinAsSeen(ctx context.Context) (*seenVersions, error) {
	first, err := b.pinStored(ctx)
	if err != nil || tenancy.CutoverOldest(first.space.Tenant(), first.at.Compacted) == first.at.Compacted {
		return first, err
	}
	pause := b.Pacer()
	err = first.Each(func(_, _ []byte) error {
		pause()
		return ctx.Err()
	})
	if err := errors.Join(err, first.Close()); err != nil {
		return nil, err
	}
	seen, err := b.pinStored(ctx)
	if err != nil {
		return nil, err
	}
	seen.at.Compacted, seen.deletions = first.layout.LastChange(seen.at.Compacted)
	slices.SortFunc(seen.deletions, func(a, b mvcc.Version) int { return bytes.Compare(a.Key, b.Key) })
	return seen, nil
}

// pinStored pins the tenant's versions above its floor, at the current revision.
func (b tenantBackup) pinStored(ctx context.Context) (*seenVersions, error) {
	t, source := b.user.Space.Tenant(), b.all.Backups
	at, pinned, err := source.Keyspace.PinSpan(ctx, source.LocalPin, t.Prefix, t.End(), func() int64 {
		if floor := b.all.Guard.FloorsFor(ctx, &b.user); floor != nil {
			return max(t.Created, floor(t.Prefix, t.End()))
		}
		return t.Created
	})
	if err != nil {
		return nil, err
	}
	err = b.checkAt(at.Revision)
	if at.Revision < t.Created {
		err = cmp.Or(err, tenancy.ErrBehind)
	}
	if err != nil {
		_ = pinned.Close() // It only reads.
		return nil, err
	}
	space := b.all.Guard.NewestSpace(&b.user)
	return &seenVersions{PinnedVersions: pinned, at: at, space: space, layout: importlayout.New(space.Tenant())}, nil
}

// seenVersions are pinned versions as the users of their tenant see them.
type seenVersions struct {
	mvcc.PinnedVersions
	at     router.Point
	space  tenant.Space
	layout *importlayout.Layout
	// deletions are those of an import's last change that Each has yet to visit, in key order.
	deletions []mvcc.Version
}

// Each visits a deletion after the stored versions of its key, which are newer.
func (s *seenVersions) Each(visit func(key, row []byte) error) error {
	var key, row []byte
	pass := func(v *mvcc.Version) error {
		key, row = v.AppendRow(key[:0], row[:0])
		return visit(key, row)
	}
	// passDeletions visits those below a key, or with nil all.
	passDeletions := func(below []byte) error {
		for ; len(s.deletions) > 0 && (below == nil || bytes.Compare(s.deletions[0].Key, below) < 0); s.deletions = s.deletions[1:] {
			if err := pass(&s.deletions[0]); err != nil {
				return err
			}
		}
		return nil
	}
	var v mvcc.Version
	err := s.PinnedVersions.Each(func(storedKey, storedRow []byte) error {
		if err := v.DecodeRow(storedKey, storedRow); err != nil {
			return err
		}
		if s.layout.Place(&v); !s.space.Version(&v) {
			return nil
		}
		if err := passDeletions(v.Key); err != nil {
			return err
		}
		return pass(&v)
	})
	if err != nil {
		return err
	}
	return passDeletions(nil)
}
