package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// deletionVersions is how many versions are asked for at a time. A deletion leaves a few.
const deletionVersions = 4

// Deletion is that of a Kubernetes namespace, which takes many revisions. The zero value is none.
type Deletion struct {
	// Began is the revision that gave the namespace its deletionTimestamp. Ended is the last one of the deletion.
	Began, Ended int64
	// Again is when the last of any later deletions began, or 0.
	Again int64
}

// FindDeletion returns the first deletion of the source's namespace that went on after a revision and began up to
// another. It returns none if the namespace is encrypted. Errors: ErrNotKept, also for a namespace that was gone before.
func (s *Source) FindDeletion(ctx context.Context, after, upTo int64) (found Deletion, _ error) {
	namespace := s.cfg.Keys.only().(Namespace)
	// The versions come newest first. d is the deletion that the last ones belong to.
	var d Deletion
	// newer is the revision of the version that was visited last, and lived says that it or a later one was alive.
	newer, lived := s.Revision()+1, false
	err := s.Versions(ctx, VersionsOptions{Key: namespace.key(), After: 1, UpTo: s.Revision(), Values: true}, func(c Change) error {
		defer func() { newer = c.Revision }()
		if c.IsDeletion() && d.Ended == 0 && c.IsDelete() {
			d.Ended = c.Revision
		} else if c.IsDeletion() && d.Ended == 0 {
			d.Ended = newer - 1
		}
		switch o, _ := kube.Recognize(c.Value); {
		case c.IsDeletion() && lived && d.Ended <= after:
			return errEnough
		case c.IsDeletion():
			d.Began = c.Revision
			return nil
		case d.Ended == 0 || d.Began > upTo || o.Encrypted:
		case d.Ended > after || d.Ended == s.Revision():
			d.Again = cmp.Or(found.Again, found.Began)
			found = d
		default:
			return notKeptError(fmt.Sprintf("namespace %s was deleted before that, from %s on; to bring it back, give --to r%d", namespace.Name, s.Describe(d.Began), d.Began-1))
		}
		if d, lived = (Deletion{}), true; c.Revision <= after {
			return errEnough
		}
		return nil
	})
	switch isComplete := err == nil || errors.Is(err, ErrNotKept) && d.Ended == 0; {
	case isComplete && lived: // The plan says what else it lacks.
		return found, nil
	case isComplete:
		return Deletion{}, notKeptError(fmt.Sprintf("no version of namespace %s is kept under %s. Check the name, and that --etcd-prefix is the API server's.\n%s",
			namespace.Name, adminpb.KeyText(namespace.key()), s.reach()))
	}
	return Deletion{}, err
}

// findUndeleted returns a key's newest put up to a revision, except those during the deletion of a Kubernetes object. It
// is asked in key order, and returns nil if none is kept. The result is valid until the next call.
func (m *merge) findUndeleted(ctx context.Context, key []byte, upTo int64) (*mvccpb.KeyValue, error) {
	s := m.s
	request := &adminpb.KeyVersionsRequest{Key: key, UpTo: upTo, Limit: deletionVersions, Values: true}
	for more := upTo >= s.cluster.OldestState; more; {
		page, err := s.readVersions(ctx, request)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			if v.Version > 0 && !kube.IsBeingDeleted(v.Value) {
				return &mvccpb.KeyValue{Key: key, Value: v.Value, Lease: v.Lease, ModRevision: v.Revision}, nil
			}
			request.UpTo = v.Revision - 1
		}
		more = page.More && len(page.Versions) > 0
	}
	if !s.isCompacted() {
		return nil, nil
	}
	upTo = min(upTo, s.cluster.OldestState)
	if m.undeleted[upTo] == nil {
		m.undeleted[upTo] = newCursor(&m.cursors, s.savedUndeleted(ctx, upTo, !m.opts.AllowExposedKeys))
	}
	found := seek(m.undeleted[upTo], key)
	return found, m.err
}

// savedUndeleted returns what findUndeleted looks for in the backups, for all keys. It has none if they lack the revision.
func (s *Source) savedUndeleted(ctx context.Context, revision int64, checkReaders bool) scan {
	return func(visit func(*mvccpb.KeyValue) error) error {
		err := s.withSaved(ctx, revision, checkReaders, func(sorted *backup.Restore) error {
			var kv mvccpb.KeyValue
			return sorted.NewestPuts(ctx, func(v *mvcc.Version) bool { return !kube.IsBeingDeleted(v.Value) }, func(v *mvcc.Version) error {
				v.KeyValue(&kv)
				return visit(&kv)
			})
		})
		if errors.Is(err, ErrNotKept) {
			return nil
		}
		return err
	}
}
