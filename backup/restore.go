package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// DefaultRangeBytes is the size of keys and values at which a restore starts a new range.
	DefaultRangeBytes = 128 << 20
	// versionWeight is added to the size of each version. It bounds the versions of a range, and
	// with them the memory for counting its keys.
	versionWeight = 512
	// maxRevision leaves a restored cluster room to write.
	maxRevision = math.MaxInt64 - 1<<56
	// maxLeaseTTL is the largest TTL that can be granted (etcd/L2).
	maxLeaseTTL = 9_000_000_000
)

// Stage names a pass of a restore over the data.
type Stage string

// The stages. A restore reads, may verify leases and access, and then loads. Verifying is the only stage of Verify.
const (
	Verifying Stage = "verifying"
	Reading   Stage = "reading"
	Loading   Stage = "loading"
)

// RestoreOptions configure a restore. All members must use the same bump and RangeBytes.
type RestoreOptions struct {
	SkipHashCheck bool
	// SkipVersionCheck is that of etcdfile.ReadOptions, for whoever opens the snapshot.
	SkipVersionCheck bool
	// BumpRevision, unless 0, is added to the revision, and the result is marked as compacted.
	BumpRevision uint64
	// BumpAtStart has the new cluster bump its revision by the age of the data when it first starts, so that no
	// two restores repeat a revision. It implies a BumpRevision of at least 1.
	BumpAtStart bool
	// RangeBytes defaults to DefaultRangeBytes.
	RangeBytes int64
	// UnknownLeaseTTL, in seconds, is for a lease that has keys in a backup and a TTL in no file. It
	// defaults to DefaultUnknownLeaseTTL.
	UnknownLeaseTTL int64
	// AllowExposedKeys accepts that users might read keys that they never had access to.
	AllowExposedKeys bool
	// AllowCorruptData accepts a snapshot of an etcd that had a CORRUPT alarm.
	AllowCorruptData bool
	// Divide, unless nil, makes it the restore of one member's share, which only Load can use. It is called once, before anything
	// is loaded, with the configuration and the estimated sizes of the restored keys. Its result covers the keyspace in order.
	// The snapshot, backup or source is then read again, so it must stay open until Load returns.
	Divide func(c *placementpb.Configuration, data []planner.KeyBytes) []Share
	// HoldsAll, unless nil, reports whether the member's share is all keys, whatever their sizes. With ample space, the
	// input is then read only once, and Divide gets no sizes.
	HoldsAll func(c *placementpb.Configuration) bool
	// Progress, unless nil, is called often with the finished fraction of a stage.
	Progress func(stage Stage, fraction float64)
}

// Restore is a snapshot or a backup on its way into an engine. It is verified and, unless it is divided, sorted by key in scratch space.
type Restore struct {
	// Meta is the cluster state. Load adds the ranges of the leases.
	Meta meta.Restored
	// Fingerprint is equal for restores that produce the same cluster state.
	Fingerprint [sha256.Size]byte
	// Boundaries are the start keys of all ranges but the first. Load sets them.
	Boundaries [][]byte
	// Keys counts the live keys, and Unleased those of them whose lease is not in the snapshot. As
	// in etcd, such keys never expire. Load sets both.
	Keys, Unleased int64
	// Warnings tell the operator where the restored cluster differs from its source.
	Warnings []string
	// UnknownLeases are the leases that got RestoreOptions.UnknownLeaseTTL, in ascending order.
	UnknownLeases []int64

	opts   RestoreOptions
	space  scratch.Space
	input  input
	digest rowDigest
	// versions is nil until one slice has all of them.
	versions *SortedVersions
	// events is nil, or has the event rows of all versions above their floors.
	events *scratch.Sorter
	// shares are nil unless the restore is divided. demands ascend by key, and leastSlice is the size of the smallest slice.
	shares     []Share
	demands    []demand
	leastSlice int64
	// floors count where they are above Meta.Compacted.
	floors mvcc.Thresholds
}

// NewRestore verifies and sorts a snapshot. The caller closes the result.
func NewRestore(ctx context.Context, file *etcdfile.Reader, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	return newRestore(space, opts, func(r *Restore) error { return r.read(ctx, file) })
}

// NewSourceRestore is NewRestore for a source that has only live keys, and is compacted at its revision.
func NewSourceRestore(ctx context.Context, s *Source, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	return newRestore(space, opts, func(r *Restore) error {
		r.Meta.Auth, r.Meta.Configuration = s.Auth, s.Configuration
		if err := r.adopt(s.Revision, s.Compacted, leaseList(s.Leases, s.LeaseTenants)); err != nil {
			return err
		}
		r.adoptDates(slices.Clone(s.Dates))
		return r.readVersions(ctx, inputOf(s.Bytes, s.Each))
	})
}

// newRestore returns a restore that read has filled.
func newRestore(space scratch.Space, opts RestoreOptions, read func(*Restore) error) (*Restore, error) {
	opts.RangeBytes = cmp.Or(opts.RangeBytes, DefaultRangeBytes)
	if opts.BumpAtStart {
		opts.BumpRevision = max(opts.BumpRevision, 1)
	}
	r := &Restore{opts: opts, space: space}
	if err := read(r); err != nil {
		_ = r.Close() // Only scratch space is at stake.
		return nil, err
	}
	return r, nil
}

// Close frees the scratch space.
func (r *Restore) Close() (err error) {
	if r.versions != nil {
		err = r.versions.Close()
	}
	if r.events != nil {
		err = errors.Join(err, r.events.Close())
	}
	return err
}

func (r *Restore) read(ctx context.Context, file *etcdfile.Reader) error {
	if r.opts.SkipHashCheck {
		return r.readContent(ctx, file)
	}
	// The two passes run side by side, and a wrong checksum explains any error in the content.
	verifier, reading := errgroup.WithContext(ctx)
	verifier.Go(func() error { return file.VerifyChecksum(func(int) error { return ctx.Err() }) })
	err := r.readContent(reading, file)
	return cmp.Or(verifier.Wait(), err)
}

func (r *Restore) readContent(ctx context.Context, file *etcdfile.Reader) error {
	state, err := file.State()
	if err != nil {
		return err
	}
	if err := checkAlarms(state.Corrupt, r.opts.AllowCorruptData); err != nil {
		return err
	}
	if err := r.adopt(state.Revision, state.Compacted, state.Leases); err != nil {
		return err
	}
	if r.Meta.Auth, r.Warnings, err = ImportAuth(&state.Auth); err != nil {
		return err
	}
	if len(state.Floors) > 0 {
		r.adoptFloors(tenancy.FloorsFromList(state.Floors, r.Meta.Auth.Tenants()))
	}
	r.Warnings = append(r.Warnings, file.VersionWarnings()...)
	return r.readVersions(ctx, inputOf(file.Size(), file.Versions))
}

// inputOf returns the input whose progress is the size of the keys and values that each has visited.
func inputOf(bytes int64, each func(visit func(*mvcc.Version) error) error) input {
	return input{bytes, func(step func(int) error, visit func(*mvcc.Version) error) error {
		return each(func(v *mvcc.Version) error {
			if err := step(len(v.Key) + len(v.Value)); err != nil {
				return err
			}
			return visit(v)
		})
	}}
}

// readVersions makes the first pass over the versions, which divides or sorts them, and sets the fingerprint.
func (r *Restore) readVersions(ctx context.Context, in input) (err error) {
	r.input = in
	if r.opts.Divide != nil {
		err = r.readShare(ctx)
	} else {
		r.versions = NewSortedVersions(r.space, scratch.DefaultSortBytes)
		err = in.each(r.stage(ctx, Reading, in.bytes), func(v *mvcc.Version) error { return r.versions.addRow(r.digest.add(v)) })
	}
	if err != nil {
		return err
	}
	return r.fingerprint()
}

// adopt sets r.Meta, except for Auth.
func (r *Restore) adopt(revision, compacted int64, leases []etcdfile.Lease) error {
	if revision > maxRevision || r.opts.BumpRevision > uint64(maxRevision-revision) {
		return fmt.Errorf("revision %d plus --bump-revision %d is above %d: use a smaller bump", revision, r.opts.BumpRevision, int64(maxRevision))
	}
	r.Meta.Revision, r.Meta.Compacted = revision+int64(r.opts.BumpRevision), compacted
	if r.opts.BumpRevision > 0 {
		r.Meta.Compacted = r.Meta.Revision
	}
	r.Meta.BumpPending = r.opts.BumpAtStart
	for _, l := range leases {
		ttl := min(max(l.TTL, 1), maxLeaseTTL)
		r.Meta.Leases = append(r.Meta.Leases, meta.RestoredLease{ID: l.ID, TTL: ttl, Remaining: min(max(l.Remaining, 0), ttl), Tenant: l.Tenant})
	}
	return nil
}

// adoptDates keeps what a pending bump needs of some dated revisions, which it sorts. They are not part of the
// fingerprint, because a location may gain files between the restores of two members.
func (r *Restore) adoptDates(dates []clock.Mark) {
	if r.Meta.BumpPending {
		r.Meta.BumpBasis = bump.Basis(dates)
	}
}

// fingerprint covers the content and not the file, because etcdutl rewrites a snapshot differently
// for each member. All releases that restore the same state must agree on it: those up to 0.5.0 drop the dates of users, but keep
// those of permissions as unknown fields.
func (r *Restore) fingerprint() error {
	all := r.Meta.Auth.Snapshot()
	for _, u := range all.Users {
		u.Since = 0 // Snapshot makes these rows anew.
	}
	all.Configuration = r.Meta.Configuration
	state, err := proto.MarshalOptions{Deterministic: true}.Marshal(all)
	if err != nil {
		return err
	}
	add := func(numbers ...int64) {
		for _, n := range numbers {
			state = binary.AppendVarint(state, n)
		}
	}
	add(r.Meta.Revision, r.Meta.Compacted, r.opts.RangeBytes, r.digest.size, int64(r.digest.sum()))
	for _, l := range r.Meta.Leases {
		add(l.ID, l.TTL, l.Remaining)
		if l.Tenant != 0 {
			add(int64(l.Tenant))
		}
	}
	for _, f := range append(r.Meta.Floors.List(), r.Meta.FormerFloors...) {
		add(int64(f.Tenant), f.Revision)
	}
	if r.Meta.BumpPending {
		state = append(state, "bump pending"...)
	}
	// Release 0.9.0 hashes rules and boundaries as unknown fields, but makes other ranges.
	if len(r.keptBoundaries()) > 0 {
		state = append(state, "boundaries kept"...)
	}
	r.Fingerprint = sha256.Sum256(state)
	return nil
}

// stage returns a function that reports progress in bytes and notices cancellation.
func (r *Restore) stage(ctx context.Context, stage Stage, total int64) func(bytes int) error {
	return r.partOfStage(ctx, stage, 0, 1, total)
}

// partOfStage is stage for the work that begins at a fraction of the stage, and is some part of it.
func (r *Restore) partOfStage(ctx context.Context, stage Stage, from, part float64, total int64) func(bytes int) error {
	return steps(ctx, total, func(done int64) {
		if r.opts.Progress != nil {
			r.opts.Progress(stage, from+part*min(float64(done)/float64(total), 1))
		}
	})
}
