package proxy

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proxy/backupsource"
	"github.com/hawser-kv/hawser/proxy/guard"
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

// SnapshotCall is a request for a snapshot on its way through the gates. Its caller is root, or the user of a tenant.
// A gate that returns router.ErrStalePermit has the caller checked again.
type SnapshotCall struct {
	Caller guard.Caller
	// Send is first called once the file is complete.
	Send func(*pb.SnapshotResponse) error
}

// Snapshot sends the keys that the caller sees, as an etcd database (etcd/MA5).
func (s *maintenanceServer) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	ctx := stream.Context()
	for {
		c, err := s.Guard.AdminOrTenant(ctx)
		if err != nil {
			return ToGRPC(err)
		}
		_, err = behind(s.addOns.Snapshot, s.serveSnapshot)(ctx, SnapshotCall{Caller: c, Send: stream.Send})
		if !s.Guard.Again(ctx, &c, err) {
			return ToGRPC(err)
		}
	}
}

// serveSnapshot is sendSnapshot, and logs its end.
func (s *maintenanceServer) serveSnapshot(ctx context.Context, call SnapshotCall) (struct{}, error) {
	start := time.Now()
	err := s.sendSnapshot(ctx, call)
	if err != nil {
		s.Logger.Warn("failed to send a database snapshot", zap.Error(err))
	} else {
		s.Logger.Info("successfully sent database snapshot to client", zap.Duration("took", time.Since(start)))
	}
	return struct{}{}, err
}

// sendSnapshot builds a snapshot and sends it, followed by its SHA-256.
func (s *maintenanceServer) sendSnapshot(ctx context.Context, call SnapshotCall) error {
	pace := backupsource.NewPacer(s.Admission)
	file, err := s.Storage.SaveSnapshot(ctx, call.Caller.Space.ID(), pace.Rest)
	if err != nil {
		return err
	}
	defer file.Close()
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
		if err := call.Send(&pb.SnapshotResponse{RemainingBytes: uint64(size - sent), Blob: blob, Version: StorageVersion}); err != nil {
			return err
		}
		pace.Rest()
	}
	return call.Send(&pb.SnapshotResponse{Blob: sum.Sum(nil), Version: StorageVersion})
}
