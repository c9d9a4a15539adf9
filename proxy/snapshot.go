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

	"github.com/hawser-kv/hawser/internal/background"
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

// serveSnapshot builds a snapshot and sends it, followed by its SHA-256 (etcd/MA5).
func serveSnapshot(save func(ctx context.Context, pause func()) (SnapshotFile, error), stream pb.Maintenance_SnapshotServer, pace *background.Pacer, logger *zap.Logger) error {
	start := time.Now()
	file, err := save(stream.Context(), pace.Rest)
	if err == nil {
		defer file.Close()
		logger.Info("sending database snapshot to client", zap.Int64("total-bytes", file.Size()))
		err = sendSnapshot(file, stream, pace)
	}
	if err != nil {
		logger.Warn("failed to send a database snapshot", zap.Error(err))
		return err
	}
	logger.Info("successfully sent database snapshot to client", zap.Duration("took", time.Since(start)))
	return nil
}

func sendSnapshot(file SnapshotFile, stream pb.Maintenance_SnapshotServer, pace *background.Pacer) error {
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
