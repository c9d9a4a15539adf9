package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/scratch"
)

// spaceCheckBytes is how much is written between two checks of the free space.
const spaceCheckBytes = 4 << 20

// Receive stores the stream of Maintenance.Snapshot in a scratch file and verifies it. recv is the
// stream's Recv. The caller closes the result. Errors: those of recv, scratch.ErrNoSpace,
// etcdfile.ErrDamaged, etcdfile.ErrNotEtcd, etcdfile.ErrNewerVersion.
func Receive(ctx context.Context, recv func() (*etcdserverpb.SnapshotResponse, error), opts Options) (*Snapshot, error) {
	file, err := opts.ServerSpace().Open()
	if err != nil {
		return nil, opts.Explain(err)
	}
	var s *Snapshot
	size, err := download(ctx, recv, file, opts)
	if err == nil {
		s, err = open(ctx, file, size, opts)
	}
	if err != nil {
		_ = file.Close() // Only scratch space is at stake.
		return nil, opts.Explain(err)
	}
	return s, nil
}

// CannotReceive reports whether an error of Receive will recur until an operator acts.
func CannotReceive(err error) bool {
	return errors.Is(err, scratch.ErrNoSpace) || errors.Is(err, etcdfile.ErrNewerVersion)
}

// Explain turns the system's error for a full disk into scratch.ErrNoSpace.
func (o Options) Explain(err error) error {
	if shortage.LacksSpace(err) {
		return fmt.Errorf("%w in %s for the source's snapshot: %w", scratch.ErrNoSpace, o.Space.Dir, err)
	}
	return err
}

// download fills the file, and returns its size. Each part tells the total anew.
func download(ctx context.Context, recv func() (*etcdserverpb.SnapshotResponse, error), file *scratch.File, opts Options) (size int64, err error) {
	opts.Progress(Progress{Stage: Downloading})
	for nextCheck := int64(0); ctx.Err() == nil; {
		part, err := recv()
		if errors.Is(err, io.EOF) {
			return size, nil
		} else if err != nil {
			return 0, err
		}
		total := size + int64(len(part.Blob)) + int64(min(part.RemainingBytes, math.MaxInt64/4))
		if size >= nextCheck {
			if err := opts.Space.Require(total - size); err != nil {
				return 0, fmt.Errorf("store the source's snapshot: %w", err)
			}
			nextCheck = size + spaceCheckBytes
		}
		if _, err := file.Write(part.Blob); err != nil {
			return 0, err
		}
		size += int64(len(part.Blob))
		opts.Progress(Progress{Downloading, size, total})
	}
	return 0, ctx.Err()
}

func open(ctx context.Context, file *scratch.File, size int64, opts Options) (_ *Snapshot, err error) {
	defer func() {
		// The advice in ErrNoChecksum is for a file that the operator gave.
		switch {
		case errors.Is(err, etcdfile.ErrNoChecksum):
			err = fmt.Errorf("the source's snapshot ended before its checksum: %w", etcdfile.ErrDamaged)
		case err != nil:
			err = fmt.Errorf("the source's snapshot: %w", err)
		}
	}()
	r, err := etcdfile.ReadOptions{SkipVersionCheck: opts.SkipVersionCheck}.NewReader(file, size)
	if err != nil {
		return nil, err
	}
	if err := opts.During(ctx, Verifying, size, r.VerifyChecksum); err != nil {
		return nil, err
	}
	state, err := r.State()
	if err != nil {
		return nil, err
	}
	users, warnings, err := backup.ImportAuth(&state.Auth)
	if err != nil {
		return nil, err
	}
	s := &Snapshot{
		Revision: state.Revision, Compacted: state.Compacted, Floors: state.Floors, Versions: r.Versions, LastBump: r.LastBump, Bytes: size, release: file.Close,
		Auth: SnapshotAuth{State: users.Snapshot(), Revision: state.Auth.Revision, At: state.Revision, Warnings: warnings},
	}
	s.Leases = leasesOf(state.Leases)
	return s, nil
}

func leasesOf(stored []etcdfile.Lease) (leases []ingest.Lease) {
	for _, l := range stored {
		leases = append(leases, ingest.Lease{ID: l.ID, TTL: max(l.TTL, 1), Tenant: l.Tenant})
	}
	return leases
}
