package past

import (
	"context"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Saved is the newest state of a span in a cluster's backups. It needs no range to answer, so it can replace one that is lost.
type Saved struct {
	// Location is empty if none is known. Revision is 0 if it has no backup of the cluster.
	Location string
	Revision int64

	s *Source
}

// wholeSpan selects all keys of a span.
type wholeSpan rangepb.Span

func (w wholeSpan) includes(key []byte) bool        { return span(w).Contains(key) }
func (w wholeSpan) next(from []byte) ([]byte, bool) { return nextIn(span(w), from) }
func (w wholeSpan) spans() ([]span, bool)           { return []span{span(w)}, true }

// FindSaved lists the backups, for a user with the role root. It ignores cfg.Keys. It returns archive.ErrKey if Rows would.
func FindSaved(ctx context.Context, cfg Config, keys rangepb.Span) (*Saved, error) {
	cfg.Keys = Keys{Selectors: []Selector{wholeSpan(keys)}}
	s := &Source{cfg: cfg, cover: cfg.Keys.cover(), withoutKeys: true}
	var err error
	if s.cluster, _, err = s.describe(ctx, 0); err != nil {
		return nil, err
	}
	b, err := s.listBackups(ctx)
	if err != nil {
		return nil, err
	}
	saved := &Saved{Location: b.location, s: s}
	for _, own := range b.own {
		saved.Revision = max(saved.Revision, own.Last().Revision)
	}
	if saved.Revision == 0 {
		return saved, nil
	}
	point, err := (&archive.Catalog{Backups: b.own}).Find(archive.Selector{Revision: saved.Revision, Keys: s.cover.inBackup()})
	if err == nil {
		_, err = point.Users() // They are the smallest part that is encrypted.
	}
	return saved, err
}

// Rows visits the engine rows of the live keys, in order. The visitor may keep them.
func (saved *Saved) Rows(ctx context.Context, visit func(key, row []byte) error) error {
	return saved.s.withSaved(ctx, saved.Revision, false, func(sorted *backup.Restore) error {
		return sorted.LiveKeys(ctx, func(v *mvcc.Version, _ int64) error { return visit(v.AppendRow(nil, nil)) })
	})
}
