package online

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// snapshotSilence is how long a server may send nothing of a snapshot. It builds the whole file first, one at a time.
const snapshotSilence = 30 * time.Minute

// streamAll receives all versions, in any order. Those of a tenant come from its snapshot, which may be read at any
// rate, unless either side lacks the space for that.
func (c Cluster) streamAll(ctx context.Context, begin func(*adminpb.BackupHeader) error, visit func(*mvcc.Version) error) error {
	if !c.OfTenant {
		return c.stream(ctx, 0, begin, visit)
	}
	file, size, refusal := c.storeSnapshot(ctx, scratch.Temporary("."))
	if refusal == nil {
		defer file.Close() // Only scratch space is at stake.
		return c.readSnapshot(ctx, file, size, begin, visit)
	}
	if !lacksSpace(refusal) {
		return refusal
	}
	err := c.stream(ctx, 0, begin, visit)
	if status.Code(err) == codes.FailedPrecondition { // The server streams no tenant.
		return refusal
	}
	return err
}

// lacksSpace reports whether a snapshot has failed for a lack of disk space, at the server or here.
func lacksSpace(err error) bool {
	atServer := status.Code(err) == codes.ResourceExhausted && rpctypes.Error(err) != rpctypes.ErrTooManyRequests
	return atServer || errors.Is(err, scratch.ErrNoSpace) || shortage.LacksSpace(err)
}

// storeSnapshot downloads a snapshot into a scratch file. It writes nothing if the space is too small.
func (c Cluster) storeSnapshot(ctx context.Context, space scratch.Space) (_ *os.File, size int64, _ error) {
	file, err := space.Create()
	if err != nil {
		return nil, 0, fmt.Errorf("%w: %w", scratch.ErrNoSpace, err)
	}
	if size, err = c.download(ctx, file, space.Require); err != nil {
		_ = file.Close() // Only scratch space is at stake.
		return nil, 0, err
	}
	return file, size, nil
}

// readSnapshot is streamAll for a tenant's stored snapshot.
func (c Cluster) readSnapshot(ctx context.Context, file io.ReaderAt, size int64, begin func(*adminpb.BackupHeader) error, visit func(*mvcc.Version) error) error {
	reader, err := etcdfile.ReadOptions{}.NewReader(file, size)
	if err != nil {
		return err
	}
	header, err := c.headerOf(ctx, reader)
	if err != nil {
		return err
	}
	if err := begin(header); err != nil {
		return err
	}
	return reader.Versions(func(v *mvcc.Version) error { return cmp.Or(ctx.Err(), visit(v)) })
}

// DownloadSnapshot writes a snapshot with its checksum, and returns its size.
func (c Cluster) DownloadSnapshot(ctx context.Context, to io.Writer) (size int64, _ error) {
	return c.download(ctx, to, func(int64) error { return nil })
}

// download is DownloadSnapshot, and first passes the announced size to admit.
func (c Cluster) download(ctx context.Context, to io.Writer, admit func(size int64) error) (size int64, _ error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(snapshotSilence, func() {
		cancel(status.Errorf(codes.DeadlineExceeded, "the server sent nothing for %v", snapshotSilence))
	})
	defer watchdog.Stop()
	stream, err := pb.NewMaintenanceClient(c.Conn).Snapshot(ctx, &pb.SnapshotRequest{})
	for err == nil {
		var part *pb.SnapshotResponse
		if part, err = stream.Recv(); errors.Is(err, io.EOF) {
			return size, nil
		}
		if err == nil && size == 0 {
			err = admit(int64(len(part.Blob)) + int64(min(part.RemainingBytes, math.MaxInt64/4)))
		}
		if err == nil {
			watchdog.Reset(snapshotSilence)
			size += int64(len(part.Blob))
			_, err = to.Write(part.Blob)
		}
	}
	return 0, cmp.Or(context.Cause(ctx), err)
}

// BuildSnapshot writes what DownloadSnapshot would, but builds it in a space of the caller's. It refuses users that are
// newer than the keys, unless allowExposedKeys is set.
func BuildSnapshot(ctx context.Context, source *backup.Source, space scratch.Space, allowExposedKeys bool, to io.Writer) error {
	if err := backup.RefuseLaterGrants(source.LaterGrants()); err != nil && !allowExposedKeys {
		return errors.Join(err, source.Close())
	}
	file, err := backup.Save(ctx, source, space, func() {})
	if err != nil {
		return err
	}
	defer file.Close() // Only scratch space is at stake.
	sum := sha256.New()
	if err := file.Send(io.MultiWriter(to, sum)); err != nil {
		return err
	}
	_, err = to.Write(sum.Sum(nil))
	return err
}

// headerOf verifies a tenant's snapshot, and describes it as a backup without users.
func (c Cluster) headerOf(ctx context.Context, snapshot *etcdfile.Reader) (*adminpb.BackupHeader, error) {
	info, err := call(ctx, c, adminpb.NewAdminClient(c.Conn).ServerInfo, &adminpb.ServerInfoRequest{})
	if err != nil {
		return nil, err
	}
	if err := snapshot.VerifyChecksum(func(int) error { return ctx.Err() }); err != nil {
		return nil, err
	}
	state, err := snapshot.State()
	if err != nil {
		return nil, err
	}
	users, err := proto.Marshal(auth.New().Snapshot())
	return &adminpb.BackupHeader{ClusterId: info.ClusterId, UnixNanos: info.UnixNanos, Revision: state.Revision, Compacted: state.Compacted, Auth: users}, err
}
