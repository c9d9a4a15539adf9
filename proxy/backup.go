package proxy

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
)

const (
	// backupChunkBytes ends a message of a backup stream. Each version counts backupVersionBytes
	// more than its key and value, which also bounds the work between two pauses.
	backupChunkBytes, backupVersionBytes = 128 << 10, 256
	// backupHeartbeat is the interval of empty messages, by which a client tells a server that
	// waits from a connection that is lost.
	backupHeartbeat = 2 * time.Second
	// A stream pauses as long as it has worked, once that is minBackupPause. maxBackupPause keeps
	// it from pausing for time that it spent waiting.
	minBackupPause, maxBackupPause = time.Millisecond, 20 * time.Millisecond
)

// BackupSource is what the Backup stream reads.
type BackupSource struct {
	Keyspace *Keyspace
	// LocalPin may be nil for a keyspace without replicas.
	LocalPin remote.LocalPin
	// Auth returns a state of authentication that has every change acknowledged before the call.
	Auth func(context.Context) (*placementpb.AuthSnapshot, error)
}

// BackupStorage is a Storage that serves the Backup stream.
type BackupStorage interface{ BackupSource() BackupSource }

// Backup streams all versions, or the changes after a revision.
func (s *adminServer) Backup(r *adminpb.BackupRequest, stream adminpb.Admin_BackupServer) error {
	if _, err := s.guard.admin(stream.Context()); err != nil {
		return toGRPC(err)
	}
	storage, ok := s.storage.(BackupStorage)
	switch {
	case !ok:
		return status.Error(codes.Unimplemented, "hawser: this server serves no backups; ask another one")
	case r.AfterRevision < 0:
		return status.Error(codes.InvalidArgument, "hawser: after_revision must not be negative")
	}
	ctx, cancel := context.WithCancelCause(stream.Context())
	out := &backupStream{BackupSource: storage.BackupSource(), ctx: ctx, stream: stream, clusterID: s.clusterID}
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	defer cancel(nil)
	heartbeats.Go(func() { cancel(out.sendHeartbeats(s.draining)) })
	var err error
	if r.AfterRevision == 0 {
		err = out.sendAll()
	} else {
		err = out.sendChanges(r.AfterRevision)
	}
	switch {
	case err == nil:
		return out.send(&adminpb.BackupResponse{Versions: out.chunk})
	case ctx.Err() != nil:
		return toGRPC(context.Cause(ctx))
	case errors.Is(err, remote.ErrSourceLost):
		return status.Errorf(codes.Unavailable, "hawser: %v; try again", err)
	}
	return toGRPC(err)
}

// backupStream sends one backup.
type backupStream struct {
	BackupSource
	ctx       context.Context
	clusterID uint64

	sending sync.Mutex
	stream  adminpb.Admin_BackupServer

	chunk      []*adminpb.BackupVersion
	chunkBytes int
	// resumed is when the last pause ended.
	resumed time.Time
}

func (b *backupStream) send(m *adminpb.BackupResponse) error {
	b.sending.Lock()
	defer b.sending.Unlock()
	return b.stream.Send(m)
}

// sendHeartbeats returns the reason for which the stream ends.
func (b *backupStream) sendHeartbeats(draining <-chan struct{}) error {
	ticker := time.NewTicker(backupHeartbeat)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			if err := b.send(&adminpb.BackupResponse{}); err != nil {
				return err
			}
		case <-draining:
			return rpctypes.ErrGRPCStopped
		case <-b.ctx.Done():
			return b.ctx.Err()
		}
	}
}

func (b *backupStream) sendHeader(at router.Point) error {
	header := &adminpb.BackupHeader{ClusterId: b.clusterID, Revision: at.Revision, Compacted: at.Compacted, UnixNanos: time.Now().UnixNano()}
	auth, err := b.Auth(b.ctx)
	if err == nil {
		header.Auth, err = proto.MarshalOptions{Deterministic: true}.Marshal(auth)
	}
	if err != nil {
		return err
	}
	b.resumed = time.Now()
	return b.send(&adminpb.BackupResponse{Header: header})
}

func (b *backupStream) sendAll() error {
	at, pinned, err := b.Keyspace.Pin(b.ctx, b.LocalPin)
	if err != nil {
		return err
	}
	defer pinned.Close()
	if err := b.sendHeader(at); err != nil {
		return err
	}
	var v mvcc.Version
	return pinned.Each(func(key, row []byte) error {
		if err := v.DecodeRow(key, row); err != nil {
			return err
		}
		return b.add(&adminpb.BackupVersion{
			Key: bytes.Clone(v.Key), Value: bytes.Clone(v.Value), Revision: v.Revision, SubRevision: v.Sub,
			Tombstone: v.Tombstone, CreateRevision: v.CreateRevision, Version: v.Number, Lease: v.Lease,
		})
	})
}

func (b *backupStream) sendChanges(after int64) error {
	at, pieces, err := b.Keyspace.resolveAll(b.ctx)
	switch {
	case err != nil:
		return err
	case after > at.Revision:
		return mvcc.ErrFutureRev
	case after < at.Compacted:
		return mvcc.ErrCompacted
	}
	if err := b.sendHeader(at); err != nil {
		return err
	}
	return b.Keyspace.changes(b.ctx, pieces, after, at.Revision, func(e *mvcc.Event) error {
		return b.add(&adminpb.BackupVersion{
			Key: e.Kv.Key, Value: e.Kv.Value, Revision: e.Revision, SubRevision: e.Sub,
			Tombstone: e.Delete, CreateRevision: e.Kv.CreateRevision, Version: e.Kv.Version, Lease: e.Kv.Lease,
		})
	})
}

func (b *backupStream) add(v *adminpb.BackupVersion) error {
	b.chunk = append(b.chunk, v)
	if b.chunkBytes += len(v.Key) + len(v.Value) + backupVersionBytes; b.chunkBytes < backupChunkBytes {
		return nil
	}
	full := b.chunk
	b.chunk, b.chunkBytes = nil, 0
	if err := b.send(&adminpb.BackupResponse{Versions: full}); err != nil {
		return err
	}
	return b.pause()
}

// pause leaves the processor and the disk to other requests for half of the time.
func (b *backupStream) pause() error {
	worked := time.Since(b.resumed)
	if worked < minBackupPause {
		runtime.Gosched()
		return b.ctx.Err()
	}
	select {
	case <-time.After(min(worked, maxBackupPause)):
	case <-b.ctx.Done():
	}
	b.resumed = time.Now()
	return b.ctx.Err()
}
