package past

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// unaskedBackupBytes bounds the backup files that are read for a history with no start. They have no index by key.
const unaskedBackupBytes = 1 << 30

// deletePatience is how long a large delete may take to be written out.
const deletePatience = 10 * time.Minute

// errEnough ends a listing that has reached its limit or its start.
var errEnough = errors.New("enough versions")

// VersionsOptions select versions with After < revision <= UpTo.
type VersionsOptions struct {
	// Key, unless nil, is the only one of the source's keys whose versions are wanted.
	Key []byte
	// After is 0 for as far back as is cheap. What is missing then is a warning, not an error.
	After, UpTo int64
	// Limit, unless 0, bounds the versions.
	Limit  int64
	Values bool
}

// versionWalk goes back through one key's history.
type versionWalk struct {
	*Source
	VersionsOptions
	visit func(Change) error
	// visited counts the versions so far. All above UpTo, which falls, are among them.
	visited int64
}

// Versions visits the versions of the keys, newest first. Errors: ErrNotKept, after the versions that are kept.
func (s *Source) Versions(ctx context.Context, opts VersionsOptions, visit func(Change) error) error {
	w := &versionWalk{Source: s, VersionsOptions: opts, visit: visit}
	if w.Key == nil {
		w.Key = s.cfg.Keys.One()
	}
	var err error
	if w.Key == nil {
		err = w.ofSeveralKeys(ctx)
	} else if err = w.inCluster(ctx); err == nil && s.isCompacted() && !w.done() {
		err = w.inBackups(ctx)
	}
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// done reports whether no revision remains. The first one has no change.
func (w *versionWalk) done() bool { return w.UpTo <= max(w.After, 1) }

func (w *versionWalk) take(c Change) error {
	if c.Revision <= w.After {
		return errEnough
	}
	w.UpTo = c.Revision - 1
	w.visited++
	if err := w.visit(c); err != nil || w.visited != w.Limit {
		return err
	}
	return errEnough
}

// ofSeveralKeys reads all their changes, since no index leads from the newest one back. Without a start, it
// takes those that the cluster has.
func (w *versionWalk) ofSeveralKeys(ctx context.Context) error {
	if w.After == 0 && w.isCompacted() {
		w.After = w.KeptAfter()
		w.cfg.Warn(fmt.Sprintf("The versions up to %s are compacted. Give --since to search the backups for them.", w.Describe(w.After)))
	}
	return w.sortVersions(newestFirst, w.Values, w.take, func(found func(*mvcc.Version) error) error {
		return w.Changes(ctx, ChangesOptions{After: w.After, UpTo: w.UpTo, Values: true}, func(c Change) error {
			return found(&mvcc.Version{Place: mvcc.Place{Revision: c.Revision}, Key: c.Key, Number: c.Version, Lease: c.Lease, Value: c.Value})
		})
	})
}

func (w *versionWalk) inCluster(ctx context.Context) error {
	for more := true; more && !w.done(); {
		request := &adminpb.KeyVersionsRequest{Key: w.Key, UpTo: w.UpTo, Limit: max(w.Limit-w.visited, 0), Values: w.Values}
		page, err := w.readVersions(ctx, request)
		if err != nil {
			return err
		}
		for _, v := range page.Versions {
			if err := w.take(Change{Key: request.Key, Revision: v.Revision, Version: v.Version, Lease: v.Lease, Size: v.ValueBytes, Value: v.Value}); err != nil {
				return err
			}
		}
		if page.OldestChange > w.cluster.OldestChange { // A compaction has come in between.
			w.cluster.OldestState, w.cluster.OldestChange = page.OldestChange, page.OldestChange
		}
		more = page.More && len(page.Versions) > 0
	}
	w.UpTo = min(w.UpTo, w.cluster.OldestChange-1)
	return nil
}

// readVersions returns a page. The server has it only once a large delete that covers the key is written
// out, so a request that times out is repeated while the server answers others.
func (s *Source) readVersions(ctx context.Context, request *adminpb.KeyVersionsRequest) (*adminpb.KeyVersionsResponse, error) {
	unavailable := func(err error) bool { return status.Code(err) == codes.Unavailable }
	for began, warned := time.Now(), false; ; warned = true {
		page, err := tenancy.Repeat(ctx, s.cfg.Timeout, unavailable, adminpb.NewPastClient(s.cfg.Conn).KeyVersions, request)
		if status.Code(err) != codes.DeadlineExceeded || time.Since(began) > deletePatience {
			return page, err
		}
		if _, _, err := s.describe(ctx, s.Revision()); err != nil {
			return nil, err
		}
		if !warned {
			s.cfg.Warn("Waiting for the server, which may still be writing out a large delete.")
		}
	}
}

func (w *versionWalk) inBackups(ctx context.Context) error {
	b, err := w.backupsUpTo(ctx, w.UpTo)
	if err != nil {
		return w.unlessUnasked(ctx, err)
	}
	var missing error
	for budget := int64(unaskedBackupBytes); !w.done(); {
		p, covers := b.at(w.UpTo)
		if !covers {
			var next int64
			if p.file != nil {
				next = p.file.Revision
			}
			gap := w.notKept(max(next, w.After, 1)+1, w.UpTo)
			if w.UpTo = next; w.After == 0 {
				w.cfg.Warn("Versions may be missing: " + gap.Error())
			} else if missing == nil {
				missing = gap
			}
			continue
		}
		if budget -= p.file.Size; budget < 0 && w.After == 0 {
			w.cfg.Warn(fmt.Sprintf("The backups were not searched from %s back, because they are large. Give --since to search them.", w.Describe(w.UpTo)))
			break
		}
		if err := w.inFile(ctx, p); errors.Is(err, errEnough) {
			break
		} else if err != nil {
			return w.unlessUnasked(ctx, err)
		}
	}
	return missing
}

// unlessUnasked turns the failure of backups that the user has not asked for into a warning.
func (w *versionWalk) unlessUnasked(ctx context.Context, err error) error {
	if w.After > 0 || w.cfg.Location != "" || ctx.Err() != nil {
		return err
	}
	w.cfg.Warn(fmt.Sprintf("Versions up to revision %d may be missing: %v", w.UpTo, err))
	return nil
}

// inFile takes a file's versions. A full backup also has the one that was current when its history began.
func (w *versionWalk) inFile(ctx context.Context, p part) error {
	m := &meter{progress: w.cfg.Progress, stage: backup.Reading, least: minMeteredBytes, total: p.file.Size}
	err := w.sortVersions(newestFirst, w.Values, w.take, func(found func(*mvcc.Version) error) error {
		return w.readFile(ctx, p.file, w.UpTo, m, func(v *mvcc.Version) bool { return bytes.Equal(v.Key, w.Key) }, found)
	})
	w.UpTo = min(w.UpTo, p.after)
	return err
}
