package simulation

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

const (
	backupCallTimeout = 2 * time.Second
	// backupLeaseTTL stands for all TTLs. They are asked for from other goroutines, which cannot wait.
	backupLeaseTTL = 60
)

// backupConn replaces a node's in-process connection for backups. Its calls are waits of a task.
type backupConn struct {
	n    *simNode
	core *node.Core
	t    *background.Task
}

// Invoke implements grpc.ClientConnInterface.
func (c *backupConn) Invoke(_ context.Context, method string, in, out any, _ ...grpc.CallOption) error {
	switch out := out.(type) {
	case *adminpb.ServerInfoResponse:
		out.ClusterId = c.core.ClusterID
	case *adminpb.HoldResponse:
		r := in.(*adminpb.HoldRequest)
		out.Held = c.core.Holds.Take(c.t, r.Owner, cmp.Or(r.Revision, c.core.Router.LocalRevision()))
	case *pb.LeaseTimeToLiveResponse:
		out.GrantedTTL = backupLeaseTTL
	case *pb.LeaseLeasesResponse:
		listed, err := background.Await(c.t, backupCallTimeout, c.core.Client.ListLeases)
		for _, id := range listed.GetLeases() {
			out.Leases = append(out.Leases, &pb.LeaseStatus{ID: id})
		}
		return err
	case *pb.RangeResponse:
		result, err := background.Await(c.t, backupCallTimeout, func(done func(*mvcc.Result, error)) func() {
			return c.core.Router.Start(&mvcc.Request{Range: in.(*pb.RangeRequest), Permit: placementpb.Unchecked}, c.t.Group().Exec, done)
		})
		if err == nil {
			proto.Merge(out, result.Range)
		}
		return asStatus(err)
	default:
		return status.Error(codes.Unimplemented, method)
	}
	return nil
}

func asStatus(err error) error {
	switch {
	case errors.Is(err, mvcc.ErrCompacted):
		return rpctypes.ErrGRPCCompacted
	case errors.Is(err, mvcc.ErrFutureRev):
		return rpctypes.ErrGRPCFutureRev
	}
	return err
}

// NewStream implements grpc.ClientConnInterface for the Backup stream.
func (c *backupConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return &backupStream{conn: c}, nil
}

// backupStream has one response.
type backupStream struct {
	grpc.ClientStream
	conn  *backupConn
	after int64
	ended bool
}

func (s *backupStream) SendMsg(m any) error {
	s.after = m.(*adminpb.BackupRequest).AfterRevision
	return nil
}

func (*backupStream) CloseSend() error { return nil }

func (s *backupStream) RecvMsg(m any) error {
	if s.ended {
		return io.EOF
	}
	s.ended = true
	return asStatus(s.conn.read(s.after, m.(*adminpb.BackupResponse)))
}

// read returns the changes after a revision, or all versions. As on a server, the header of a full backup has the
// floors with which it was read. That of the keys outside falls when a new tenant takes those of a removed one.
// The users may be newer than the revision, as those of a server's last attempt may.
func (c *backupConn) read(after int64, out *adminpb.BackupResponse) error {
	add := func(v *mvcc.Version) {
		out.Versions = append(out.Versions, &adminpb.BackupVersion{
			Key: bytes.Clone(v.Key), Value: bytes.Clone(v.Value), Revision: v.Revision, SubRevision: v.Sub,
			Tombstone: v.Tombstone, CreateRevision: v.CreateRevision, Version: v.Number, Lease: v.Lease, Origin: uint32(v.Origin),
			SourceRevision: v.SourceRevision,
		})
	}
	loading := c.core.Standby.Complete()
	var at router.Point
	var pieces []rangepb.Piece
	var floors tenancy.RetainedFloors
	err := background.AwaitErr(c.t, backupCallTimeout, func(done func(error)) func() {
		return c.core.Router.StartOpenKeyspace(c.t.Group().Exec, func(p router.Point, all []rangepb.Piece) error {
			if at, pieces, out.Versions = p, all, nil; after > 0 {
				return nil
			}
			tenants, exact := c.core.BackupSource().Floors(p)
			floors = exact.ByID(tenants, p.Compacted)
			return c.readAll(p, tenancy.SplitByFloors(exact.ByKey(tenants), all), add)
		}, done)
	})
	if err == nil && after > 0 {
		err = c.readChanges(&at, pieces, after, add)
		tenants, exact := c.core.BackupSource().Floors(at)
		floors = exact.ByID(tenants, at.Compacted)
	}
	if err == nil { // as on a server, no backup has an unfinished load
		err = cmp.Or(loading, c.core.Standby.CompleteAt(at.Revision))
	}
	if err != nil {
		return err
	}
	out.Header = &adminpb.BackupHeader{ClusterId: c.core.ClusterID, Revision: at.Revision, Compacted: at.Compacted, UnixNanos: c.core.Clocks().Date(c.t.Now()).UnixNano()}
	out.Header.Floors, out.Header.Compacted = floors, min(floors.Highest(at.Compacted), cmp.Or(after, at.Revision))
	users := c.core.Auth.View().Snapshot()
	users.OutsideFloors = c.core.BackupSource().OutsideFloors()
	out.Header.Auth, err = proto.MarshalOptions{Deterministic: true}.Marshal(users)
	return err
}

func (c *backupConn) readChanges(at *router.Point, pieces []rangepb.Piece, after int64, add func(*mvcc.Version)) error {
	if after > at.Revision {
		return mvcc.ErrFutureRev
	}
	// As on a server, the history below a load or a bump is not read.
	if state := c.core.Follow.State(); after+1 < state.PlaceholdersTo() || after < state.GetBumpedTo() {
		return mvcc.ErrCompacted
	}
	err := c.core.Keyspace.History.Changes(pieces, mvcc.Place{Revision: after + 1}, at.Revision, func(e *mvcc.Event) error {
		add(&mvcc.Version{
			Key: e.Kv.Key, Value: e.Kv.Value, Place: mvcc.Place{Revision: e.Revision, Sub: e.Sub},
			Tombstone: e.Delete, CreateRevision: e.Kv.CreateRevision, Number: e.Kv.Version, Lease: e.Kv.Lease, Origin: e.Origin,
			SourceRevision: importmark.SourceOf(e.Kv),
		})
		return nil
	})
	switch stats := &c.n.w.stats.Backups; {
	case errors.Is(err, mvcc.ErrCompacted):
		stats.Overtaken++
	case err == nil && after < at.Compacted:
		stats.Held++
	}
	at.Compacted = min(at.Compacted, after)
	return err
}

// readAll reads each range from the first replica that can pin it. As other remote reads, that takes
// no time.
func (c *backupConn) readAll(at router.Point, pieces []rangepb.Piece, add func(*mvcc.Version)) error {
	for _, piece := range pieces {
		var pinned mvcc.PinnedVersions
		var err error = &rangepb.Error{Kind: rangepb.Unresolved, RangeID: piece.RangeID}
		for _, n := range c.n.w.nodes {
			if !n.up() || pinned != nil {
				continue
			}
			if resolved, ok := n.core.Ranges.Readers.Resolved(piece.RangeID); ok && resolved >= piece.Resolve {
				pinned, err = n.core.Ranges.PinVersions(at.Revision, at.Compacted, []rangepb.Piece{piece})
			}
		}
		if err != nil {
			return err
		}
		err = pinned.Each(func(key, row []byte) error {
			var v mvcc.Version
			err := v.DecodeRow(key, row)
			add(&v)
			return err
		})
		if err = errors.Join(err, pinned.Close()); err != nil {
			return err
		}
	}
	return nil
}
