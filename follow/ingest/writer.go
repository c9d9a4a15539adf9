package ingest

import (
	"fmt"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Bounds of one entry of the meta log. Only a single revision may exceed the first two.
const (
	batchBytes   = 2 << 20
	batchChanges = 4096
	batchLeases  = 16384
)

// Writer is the one writer of a follower, until another takes over. Apply and ApplyVersions are for one
// task; once either has failed, both keep failing. The other methods are safe for concurrent use.
type Writer struct {
	cluster  *Cluster
	token    uint64
	revision atomic.Int64

	// open is a revision that is large, or of which more is to come; or nil.
	open *largeRevision
	// next is the place of the next event, if that continues a revision.
	next   mvcc.Place
	failed error
}

// Revision returns the last revision that was applied.
func (w *Writer) Revision() int64 { return w.revision.Load() }

// Read is Cluster.Read.
func (w *Writer) Read(t *background.Task) (*placementpb.FollowResult, error) {
	return w.cluster.Read(t)
}

// Range is Cluster.Range.
func (w *Writer) Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return w.cluster.Range(t, r)
}

// View reads spans, which ascend, in the state that the writer has left. It waits until the ranges have applied that,
// so the writer is never more than one entry ahead of a range that it writes to. eval may run again, and must not
// wait. After an error it may still be running.
func (w *Writer) View(t *background.Task, spans []mvcc.Access, eval func(mvcc.View) error) error {
	applied := w.Revision()
	return background.AwaitErr(t, Timeout, func(done func(error)) func() {
		return w.cluster.cfg.Router.StartView(spans, t.Group().Exec, func(p router.Point, v mvcc.View) error {
			if p.Revision != applied {
				return ErrDeposed
			}
			return eval(v)
		}, done)
	})
}

// Apply applies events, which are in the source's order, and skips those at or below Revision. All
// revisions up to through are then complete. Events above through are the first part of one revision,
// which later calls continue. Apply keeps the events' bytes.
//
// It returns when the revisions are committed in the meta log. A call costs about the same for one event
// as for thousands. ErrDiverged means that an event does not follow the version of its key here, or
// that a revision exceeds mvcc.MaxEffectsBytes. That error also matches mvcc.ErrTooLarge, and comes as
// soon as the revision's first parts exceed the limit.
func (w *Writer) Apply(t *background.Task, events []*mvccpb.Event, through int64) error {
	versions := make([]mvcc.Version, len(events))
	for i, e := range events {
		kv := e.GetKv()
		if kv.GetModRevision() != w.next.Revision {
			w.next = mvcc.Place{Revision: kv.GetModRevision()}
		}
		v := &versions[i]
		v.Place, v.Key, v.Tombstone = w.next, kv.GetKey(), e.GetType() == mvccpb.DELETE
		if !v.Tombstone {
			v.Value, v.CreateRevision, v.Number, v.Lease = kv.GetValue(), kv.GetCreateRevision(), kv.GetVersion(), kv.GetLease()
			v.Origin, v.SourceRevision = importmark.OriginOf(kv), importmark.SourceOf(kv)
		}
		w.next.Sub++
	}
	return w.apply(t, versions, through, false)
}

// ApplyVersions is Apply for a compacted history. The versions bring their subs, and those of a key may
// skip numbers. Every key still begins with number 1, at its create revision, or with an imported version.
func (w *Writer) ApplyVersions(t *background.Task, versions []mvcc.Version, through int64) error {
	return w.apply(t, versions, through, true)
}

func (w *Writer) apply(t *background.Task, versions []mvcc.Version, through int64, sparse bool) error {
	if w.failed == nil {
		w.failed = w.checkVersions(versions, through)
	}
	if w.failed == nil {
		for len(versions) > 0 && versions[0].Revision <= w.Revision() {
			versions = versions[1:]
		}
		w.failed = w.advance(t, versions, through, sparse)
	}
	if w.failed != nil {
		w.open = nil
	}
	return w.failed
}

// checkVersions rejects what no history contains, and what would stop the replicas that apply it.
func (w *Writer) checkVersions(versions []mvcc.Version, through int64) error {
	var last mvcc.Place
	if w.open != nil {
		last = w.open.last
	}
	for i := range versions {
		v := &versions[i]
		switch {
		case v.Revision <= w.Revision() && last.Revision == 0 && v.Revision > 0:
			continue
		case v.Revision <= 0, v.Revision < last.Revision, v.Revision == last.Revision && v.Sub < last.Sub:
			return fmt.Errorf("%w: revision %d is out of order", ErrInvalidBatch, v.Revision)
		case last.Revision > through && v.Revision != last.Revision:
			return fmt.Errorf("%w: revision %d follows revision %d, which is incomplete", ErrInvalidBatch, v.Revision, last.Revision)
		case len(v.Key) == 0, !v.Tombstone && (v.Number < 1 || v.CreateRevision < 1 || v.CreateRevision > v.Revision):
			return fmt.Errorf("%w: key %.256q has version %d and create revision %d at revision %d", ErrInvalidBatch, v.Key, v.Number, v.CreateRevision, v.Revision)
		}
		last = v.Place
	}
	return nil
}

// advance commits the complete revisions among versions, and keeps the rest.
func (w *Writer) advance(t *background.Task, versions []mvcc.Version, through int64, sparse bool) error {
	for len(versions) > 0 || w.open != nil {
		if w.open != nil {
			n := countOf(versions, w.open.last.Revision)
			if err := w.open.add(t, versions[:n]); err != nil {
				return err
			}
			if versions = versions[n:]; w.open.last.Revision > through {
				break
			}
			if err := w.open.commit(t); err != nil {
				return err
			}
			w.open = nil
			continue
		}
		b, n := &batch{w: w, sparse: sparse}, w.batchOf(versions, through)
		if n == 0 {
			w.open = &largeRevision{batch: b, last: versions[0].Place}
			continue
		}
		last := versions[n-1].Revision
		if n == len(versions) {
			last = through
		}
		if err := b.stage(t, versions[:n]); err != nil {
			return err
		}
		if err := b.commit(t, last); err != nil {
			return err
		}
		versions = versions[n:]
	}
	if through <= w.Revision() {
		return nil
	}
	return (&batch{w: w}).commit(t, through)
}

// countOf returns how many of the first versions have the revision.
func countOf(versions []mvcc.Version, revision int64) (n int) {
	for n < len(versions) && versions[n].Revision == revision {
		n++
	}
	return n
}

// batchOf returns how many of the first versions make one entry: complete revisions that are not large.
func (w *Writer) batchOf(versions []mvcc.Version, through int64) (n int) {
	for size := 0; n < len(versions) && size < batchBytes && versions[n].Revision <= through; {
		end := n + countOf(versions[n:], versions[n].Revision)
		if end > w.cluster.cfg.BatchChanges {
			break
		}
		for ; n < end; n++ {
			size += len(versions[n].Key) + len(versions[n].Value)
		}
	}
	return n
}

// Ingest commits an entry under the writer's token. The message must not change any more. A compaction above
// Revision returns mvcc.ErrFutureRev.
func (w *Writer) Ingest(t *background.Task, in *placementpb.Ingest) error {
	in.Writer = w.token
	_, err := w.cluster.ask(t, &placementpb.FollowRequest{Ingest: in})
	return err
}

// Lease is a lease and its granted TTL in seconds.
type Lease struct {
	ID, TTL int64
	// Tenant is the id of the tenant that it records, or 0 (R15).
	Tenant uint64
}

// Unlisted returns the IDs of the leases that an ascending list lacks.
func Unlisted(leases []Lease, listed []int64) (ids []int64) {
	for _, l := range leases {
		if _, ok := slices.BinarySearch(listed, l.ID); !ok {
			ids = append(ids, l.ID)
		}
	}
	return ids
}

// Leases returns the cluster's leases by ID, and the revision to pass to DropLeases.
func (w *Writer) Leases(t *background.Task) (all []Lease, asOf int64, err error) {
	res, err := w.cluster.ask(t, &placementpb.FollowRequest{ListLeases: true})
	if err != nil {
		return nil, 0, err
	}
	if res.State.GetWriter() != w.token {
		return nil, 0, ErrDeposed
	}
	records := tenancy.LeaseOwnersFromColumn(res.LeaseIds, res.LeaseTenants)
	all = make([]Lease, min(len(res.LeaseIds), len(res.LeaseTtls)))
	for i := range all {
		all[i] = Lease{res.LeaseIds[i], res.LeaseTtls[i], records[res.LeaseIds[i]]}
	}
	return all, res.Revision, nil
}

// SetLeases adds leases, or changes their TTL and tenant.
func (w *Writer) SetLeases(t *background.Task, leases []Lease) error {
	for part := range slices.Chunk(leases, batchLeases) {
		in := &placementpb.Ingest{Leases: make([]*placementpb.MetaLease, len(part))}
		for i, l := range part {
			in.Leases[i] = &placementpb.MetaLease{Lease: l.ID, Ttl: l.TTL, Tenant: l.Tenant}
		}
		if err := w.Ingest(t, in); err != nil {
			return err
		}
	}
	return nil
}

// DropLeases removes leases, and touches no key. It skips those that a put has named after asOf, for the
// source may have granted them again. After a failover it may skip others too.
func (w *Writer) DropLeases(t *background.Task, ids []int64, asOf int64) error {
	for part := range slices.Chunk(ids, batchLeases) {
		if err := w.Ingest(t, &placementpb.Ingest{DropLeases: slices.Clone(part), DropAsOf: asOf}); err != nil {
			return err
		}
	}
	return nil
}
