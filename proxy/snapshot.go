package proxy

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"slices"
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
	io.Closer
	Size() int64
	// Send writes the database. It may be called once.
	Send(io.Writer) error
}

// snapshotChunkBytes is the size of a blob in the stream. etcdctl clears a pooled buffer of 1 MiB
// for every message above 32 KiB, so blobs of etcd's size are the slowest choice.
const snapshotChunkBytes = 256 << 10

// SnapshotCall is a request for a snapshot on its way through the gates. Its caller is root, or the user of a tenant.
// A gate that returns router.ErrStalePermit has the caller checked again.
type SnapshotCall struct {
	Caller guard.Caller
	// Send is first called once all data has been read.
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
	out := &snapshotStream{send: call.Send, rest: pace.Rest, remaining: file.Size(), sum: sha256.New()}
	err = file.Send(out)
	if errors.Is(err, scratch.ErrNoSpace) {
		return status.Errorf(codes.ResourceExhausted, "hawser: cannot send the snapshot: %v", err)
	}
	if err != nil {
		return err
	}
	return call.Send(&pb.SnapshotResponse{Blob: out.sum.Sum(nil), Version: StorageVersion})
}

// snapshotStream sends a database in blobs, and sums it up.
type snapshotStream struct {
	// send has encoded a message when it returns.
	send      func(*pb.SnapshotResponse) error
	rest      func()
	remaining int64
	sum       hash.Hash
}

func (s *snapshotStream) Write(p []byte) (n int, _ error) {
	for blob := range slices.Chunk(p, snapshotChunkBytes) {
		s.remaining -= int64(len(blob))
		s.sum.Write(blob)
		if err := s.send(&pb.SnapshotResponse{RemainingBytes: uint64(s.remaining), Blob: blob, Version: StorageVersion}); err != nil {
			return n, err
		}
		n += len(blob)
		s.rest()
	}
	return n, nil
}
