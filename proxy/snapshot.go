package proxy

import (
	"crypto/sha256"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/scratch"
)

// SnapshotFile is a complete etcd database. Close frees it.
type SnapshotFile interface {
	io.ReaderAt
	io.Closer
	Size() int64
}

// snapshotChunkBytes is the size of a blob in the stream. etcdctl clears a pooled buffer of 1 MiB
// for every message above 32 KiB, so blobs of etcd's size are the slowest choice.
const snapshotChunkBytes = 256 << 10

// serveSnapshot builds a snapshot of the cluster or of the caller's tenant, and sends it, followed by its SHA-256 (etcd/MA5).
// A tenant has one at a time on a server: a file takes disk space until it is read, and each one that waits to be built
// delays everybody's.
func (s *maintenanceServer) serveSnapshot(c *caller, stream pb.Maintenance_SnapshotServer) error {
	if tenant := c.space.ID(); tenant != 0 {
		end, err := s.snapshotTurns.take(stream.Context(), tenant)
		if err != nil {
			return err
		}
		defer end()
	}
	start := time.Now()
	if err := s.sendSnapshot(c, stream); err != nil {
		s.Logger.Warn("failed to send a database snapshot", zap.Error(err))
		return err
	}
	s.Logger.Info("successfully sent database snapshot to client", zap.Duration("took", time.Since(start)))
	return nil
}

// sendSnapshot fails if a tenant's user has left while the file was built, because that may have later writes.
func (s *maintenanceServer) sendSnapshot(c *caller, stream pb.Maintenance_SnapshotServer) error {
	pace, tenant := newBulkPacer(s.Admission), c.space.ID()
	file, err := s.Storage.SaveSnapshot(stream.Context(), tenant, pace.Rest)
	if err != nil {
		return err
	}
	defer file.Close()
	if tenant != 0 && s.Guard.moved(c) {
		return errLeftTenant
	}
	s.Logger.Info("sending database snapshot to client", zap.Int64("total-bytes", file.Size()))

	// Send has encoded a message when it returns, so all blobs share one buffer.
	sum, buffer := sha256.New(), make([]byte, snapshotChunkBytes)
	for sent, size := int64(0), file.Size(); sent < size; {
		blob := buffer[:min(int64(len(buffer)), size-sent)]
		_, err := file.ReadAt(blob, sent)
		if errors.Is(err, scratch.ErrNoSpace) {
			return status.Errorf(codes.ResourceExhausted, "hawser: cannot send the snapshot: %v", err)
		}
		if err != nil {
			return err
		}
		sent += int64(len(blob))
		sum.Write(blob)
		if err := stream.Send(&pb.SnapshotResponse{RemainingBytes: uint64(size - sent), Blob: blob, Version: StorageVersion}); err != nil {
			return err
		}
		pace.Rest()
	}
	return stream.Send(&pb.SnapshotResponse{Blob: sum.Sum(nil), Version: StorageVersion})
}
