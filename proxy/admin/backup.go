package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
)

const (
	// backupChunkBytes bounds a message with several versions. For a larger one, a client with
	// gRPC's default pool clears a buffer of 1 MiB.
	backupChunkBytes = 32 << 10
	// backupVersionBytes exceeds what a version adds to a message besides its key and value.
	backupVersionBytes = 80
	// backupHeartbeat is the interval of empty messages, by which a client tells a server that
	// waits from a connection that is lost.
	backupHeartbeat = 2 * time.Second
	// backupRestarts bounds how often a backup takes a new revision because its users are newer (R16).
	// On a follower, backupRestartPause lets the keys arrive.
	backupRestarts     = 5
	backupRestartPause = 50 * time.Millisecond
)

var errUsersNewer = errors.New("the users are newer than the backup's revision")

// Backups is what the Backup stream reads.
type Backups interface {
	// Pin pins all versions that are not compacted, at the current revision, and returns the floors that it has used.
	Pin(ctx context.Context) (router.Point, tenancy.RetainedFloors, mvcc.PinnedVersions, error)
	// Changes calls begin with the current revision and its floors, then visits the events from after to there.
	Changes(ctx context.Context, after int64, begin func(router.Point, tenancy.RetainedFloors) error, visit func(*mvcc.Event) error) error
	// Auth returns a state of authentication that has every change acknowledged before the call.
	Auth(ctx context.Context) (*placementpb.AuthSnapshot, error)
	// Pacer returns the function that one backup calls between its messages, to give way to clients.
	Pacer() (pause func())
}

// backupsOfCaller is the type of Config.Backups.
type backupsOfCaller func(context.Context) (_ Backups, tenantClusterID uint64, _ error)

// backupService streams backups.
type backupService struct {
	clusterID uint64
	access    Access
	backups   backupsOfCaller
	cluster   clusterClock
	draining  <-chan struct{}
}

// Backup streams all versions, or the changes after a revision: of the cluster, or of the caller's tenant.
func (s *backupService) Backup(r *adminpb.BackupRequest, stream adminpb.Admin_BackupServer) error {
	backups, tenantClusterID, err := s.backups(stream.Context())
	switch {
	case err != nil:
		return err
	case r.AfterRevision < 0:
		return status.Error(codes.InvalidArgument, "hawser: after_revision must not be negative")
	}
	ctx, cancel := whileServing(stream.Context(), s.draining, rpctypes.ErrGRPCStopped)
	out := &backupStream{Backups: backups, ctx: ctx, stream: stream, clusterID: cmp.Or(tenantClusterID, s.clusterID), now: s.cluster.Now, pause: backups.Pacer()}
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	defer cancel(nil)
	heartbeats.Go(func() { cancel(out.sendHeartbeats()) })
	err = out.sendAfter(r.AfterRevision)
	switch {
	case err == nil:
		return out.send(&adminpb.BackupResponse{Versions: out.chunk})
	case ctx.Err() != nil:
		return s.access.Status(context.Cause(ctx))
	case errors.Is(err, remote.ErrSourceLost):
		return status.Errorf(codes.Unavailable, "hawser: %v; try again", err)
	}
	return s.access.Status(err)
}

// backupStream sends one backup.
type backupStream struct {
	Backups
	ctx       context.Context
	clusterID uint64
	now       func() time.Time
	restarts  int

	sending sync.Mutex
	stream  adminpb.Admin_BackupServer

	// chunk is the next message. Its versions and data, which holds their keys and values, are
	// reused, because a garbage collection delays other requests.
	chunk []*adminpb.BackupVersion
	data  []byte
	pause func()
}

func (b *backupStream) send(m *adminpb.BackupResponse) error {
	b.sending.Lock()
	defer b.sending.Unlock()
	return b.stream.Send(m)
}

// sendHeartbeats returns the reason for which the stream ends.
func (b *backupStream) sendHeartbeats() error {
	for background.Sleep(b.ctx, backupHeartbeat) {
		if err := b.send(&adminpb.BackupResponse{}); err != nil {
			return err
		}
	}
	return b.ctx.Err()
}

// sendAfter sends the changes after a revision, or with 0 all versions.
func (b *backupStream) sendAfter(revision int64) (err error) {
	for ; ; b.restarts++ {
		if revision == 0 {
			err = b.sendAll()
		} else {
			err = b.sendChanges(revision)
		}
		if !errors.Is(err, errUsersNewer) {
			return err
		}
		if !background.Sleep(b.ctx, backupRestartPause) {
			return b.ctx.Err()
		}
	}
}

func grantsAfter(auth *placementpb.AuthSnapshot, revision int64) bool {
	return slices.ContainsFunc(auth.GetUsers(), func(u *placementpb.AuthUser) bool { return u.Since > revision }) ||
		slices.ContainsFunc(auth.GetTenants(), func(t *placementpb.Tenant) bool { return t.Created > revision }) ||
		slices.ContainsFunc(auth.GetPermissions(), func(p *placementpb.AuthPermission) bool { return p.Since > revision })
}

// sendHeader returns errUsersNewer only while restarts remain. After that, the restore judges the dates.
// The stream has all history from complete on, whatever the floors.
func (b *backupStream) sendHeader(at router.Point, floors tenancy.RetainedFloors, complete int64) error {
	header := &adminpb.BackupHeader{
		ClusterId: b.clusterID, Revision: at.Revision, UnixNanos: b.now().UnixNano(),
		Floors: floors, Compacted: min(floors.Highest(at.Compacted), complete),
	}
	auth, err := b.Auth(b.ctx)
	if err == nil && b.restarts < backupRestarts && grantsAfter(auth, at.Revision) {
		return errUsersNewer
	}
	if err == nil {
		header.Auth, err = proto.MarshalOptions{Deterministic: true}.Marshal(auth)
	}
	if err != nil {
		return err
	}
	return b.send(&adminpb.BackupResponse{Header: header})
}

func (b *backupStream) sendAll() error {
	at, floors, pinned, err := b.Pin(b.ctx)
	if err != nil {
		return err
	}
	defer pinned.Close()
	if err := b.sendHeader(at, floors, at.Revision); err != nil {
		return err
	}
	var v mvcc.Version
	return pinned.Each(func(key, row []byte) error {
		if err := v.DecodeRow(key, row); err != nil {
			return err
		}
		return b.add(&v)
	})
}

func (b *backupStream) sendChanges(after int64) error {
	begin := func(at router.Point, floors tenancy.RetainedFloors) error { return b.sendHeader(at, floors, after) }
	return b.Changes(b.ctx, after, begin, func(e *mvcc.Event) error {
		return b.add(&mvcc.Version{
			Key: e.Kv.Key, Value: e.Kv.Value, Place: mvcc.Place{Revision: e.Revision, Sub: e.Sub},
			Tombstone: e.Delete, CreateRevision: e.Kv.CreateRevision, Number: e.Kv.Version, Lease: e.Kv.Lease, Origin: e.Origin,
			SourceRevision: importmark.SourceOf(e.Kv),
		})
	})
}

// add copies v into the next message.
func (b *backupStream) add(v *mvcc.Version) error {
	n := len(b.chunk)
	if n > 0 && len(b.data)+len(v.Key)+len(v.Value)+(n+1)*backupVersionBytes > backupChunkBytes {
		// Send has encoded the message when it returns.
		if err := b.send(&adminpb.BackupResponse{Versions: b.chunk}); err != nil {
			return err
		}
		if b.pause(); b.ctx.Err() != nil {
			return b.ctx.Err()
		}
		n, b.data = 0, b.data[:0]
	}
	if b.chunk = slices.Grow(b.chunk[:n], 1)[:n+1]; b.chunk[n] == nil {
		b.chunk[n] = new(adminpb.BackupVersion)
	}
	keyAt, valueAt := len(b.data), len(b.data)+len(v.Key)
	b.data = append(append(b.data, v.Key...), v.Value...)
	*b.chunk[n] = adminpb.BackupVersion{
		Key: b.data[keyAt:valueAt], Value: b.data[valueAt:], Revision: v.Revision, SubRevision: v.Sub,
		Tombstone: v.Tombstone, CreateRevision: v.CreateRevision, Version: v.Number, Lease: v.Lease, Origin: uint32(v.Origin),
		SourceRevision: v.SourceRevision,
	}
	return nil
}
