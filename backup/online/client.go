// Package online is the client side of backups. It copies a running cluster into a backup location, and restores a
// prefix. The files rewrite*.go put keys into an earlier state by ordinary writes, for that restore and for an undo.
// The files import*.go make a snapshot the keys and leases of a tenant, whole or not at all (R18).
//
// It never holds the data in memory, and an import deletes nothing that no import has written.
package online

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// minSilence is how long a stream may send nothing. A server sends something every two seconds.
	minSilence = 15 * time.Second
	// leaseReaders is the number of lease queries in flight.
	leaseReaders = 16
)

// Cluster is a connection to one server.
type Cluster struct {
	Conn grpc.ClientConnInterface
	// Timeout bounds each request except streams.
	Timeout time.Duration
	// Holder, unless empty, owns the hold that keeps the history of the next increment (R17).
	Holder string
	// OfTenant means that the caller is a tenant's user, who sees that tenant as the cluster, and takes no hold.
	OfTenant bool
}

// hold keeps the history from a revision on, or with 0 from now on. Without the hold the next backup may
// have to be a full one, which is no reason to fail this one.
func (c Cluster) hold(ctx context.Context, revision int64) {
	if c.Holder != "" && !c.OfTenant {
		_, _ = call(ctx, c, adminpb.NewHoldsClient(c.Conn).Hold, &adminpb.HoldRequest{Owner: c.Holder, Revision: revision})
	}
}

// marks returns Summary.Marks for some revisions. If the server does not tell them, the file's own date must
// do, which is no reason to fail the backup.
func (c Cluster) marks(ctx context.Context, first, last int64) []byte {
	past, _ := call(ownCopy(ctx), c, adminpb.NewPastClient(c.Conn).DescribePast, &adminpb.DescribePastRequest{Key: []byte{0}, FirstDated: first})
	marks, _ := clock.DecodeMarks(past.GetMarks())
	return marks.Between(first, last).Encode()
}

// call makes one request, which is applied at most once.
func call[Req, Resp any](ctx context.Context, c Cluster, rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	return tenancy.RetriedCall(ctx, c.Timeout, rpc, req)
}

// ownCopy has a follower or a fenced cluster answer reads from the data that is being backed up.
func ownCopy(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, followwire.FollowerHeader, "1")
}

// stream receives the versions above a revision, or all of them in key order if after is 0. It calls begin
// before the first one.
func (c Cluster) stream(ctx context.Context, after int64, begin func(*adminpb.BackupHeader) error, visit func(*mvcc.Version) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	patience := max(c.Timeout, minSilence)
	silent := status.Errorf(codes.DeadlineExceeded, "the server sent nothing for %v", patience)
	watchdog := time.AfterFunc(patience, func() { cancel(silent) })
	defer watchdog.Stop()
	stream, err := adminpb.NewAdminClient(c.Conn).Backup(ctx, &adminpb.BackupRequest{AfterRevision: after})
	for begun := false; err == nil; {
		watchdog.Reset(patience)
		var m *adminpb.BackupResponse
		m, err = stream.Recv()
		watchdog.Stop()
		switch {
		case errors.Is(err, io.EOF) && begun:
			return nil
		case errors.Is(err, io.EOF), begun && m.GetHeader() != nil, !begun && m.GetHeader() == nil && len(m.GetVersions()) > 0:
			return errors.New("the server sent a backup that does not start with its only header")
		case m.GetHeader() != nil:
			begun, err = true, begin(m.Header)
		}
		for i := 0; i < len(m.GetVersions()) && err == nil; i++ {
			err = visit(versionOf(m.Versions[i]))
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func versionOf(v *adminpb.BackupVersion) *mvcc.Version {
	return &mvcc.Version{
		Place: mvcc.Place{Revision: v.GetRevision(), Sub: v.GetSubRevision()}, Tombstone: v.GetTombstone(), Key: v.GetKey(), Value: v.GetValue(),
		CreateRevision: v.GetCreateRevision(), Number: v.GetVersion(), Lease: v.GetLease(), Origin: importmark.Origin(min(v.GetOrigin(), uint32(importmark.ImportReplaced))),
		SourceRevision: v.GetSourceRevision(),
	}
}

// leases returns the TTL of every lease, and the tenants that they record. It takes both from an earlier state,
// unless a lease was attached since.
func (c Cluster) leases(ctx context.Context, earlier archive.State, attached map[int64]bool) (_ map[int64]int64, records tenancy.LeaseRecords, _ error) {
	ctx, client := ownCopy(ctx), pb.NewLeaseClient(c.Conn)
	list, err := call(ctx, c, client.LeaseLeases, &pb.LeaseLeasesRequest{})
	if err != nil {
		return nil, nil, err
	}
	ttls, tenants := make([]int64, len(list.Leases)), make([]uint64, len(list.Leases))
	readers, reading := errgroup.WithContext(ctx)
	readers.SetLimit(leaseReaders)
	for i := 0; i < len(ttls) && reading.Err() == nil; i++ {
		id := list.Leases[i].GetID()
		// A follower learns the TTL of a lease after its keys.
		if ttls[i], tenants[i] = earlier.Leases[id], earlier.LeaseTenants[id]; ttls[i] > 0 && ttls[i] != placementpb.UnknownLeaseTTL && !attached[id] {
			continue
		}
		readers.Go(func() error {
			lease, err := call(reading, c, client.LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: id})
			ttls[i], tenants[i] = lease.GetGrantedTTL(), tenancy.LeaseIn(lease) // The TTL is 0 if the lease has ended.
			return err
		})
	}
	err = readers.Wait()
	leases := make(map[int64]int64, len(ttls))
	for i, ttl := range ttls {
		if ttl > 0 {
			leases[list.Leases[i].GetID()] = ttl
			records.Set(list.Leases[i].GetID(), tenants[i])
		}
	}
	return leases, records, cmp.Or(context.Cause(ctx), err)
}

// Reason says why a full backup was started.
type Reason string

// The reasons for a full backup.
const (
	First           Reason = "first"
	Requested       Reason = "requested"
	Aged            Reason = "aged"
	Compacted       Reason = "compacted"
	OtherCluster    Reason = "other-cluster"
	Damaged         Reason = "damaged"
	OtherRecipients Reason = "other-recipients"
)

// breakError means that a backup cannot be continued.
type breakError struct {
	reason Reason
	text   string
}

func (e *breakError) Error() string { return e.text }

// asBreak recognises the errors of a read at the last revision of a backup.
func asBreak(err error, revision int64) error {
	switch rpctypes.Error(err) {
	case rpctypes.ErrCompacted:
		return &breakError{Compacted, fmt.Sprintf("the changes after revision %d were compacted", revision)}
	case rpctypes.ErrFutureRev:
		return &breakError{OtherCluster, fmt.Sprintf("the cluster is behind revision %d of the backup, so it was replaced or rolled back", revision)}
	}
	return err
}

func sameCluster(got, want uint64) error {
	if got == want {
		return nil
	}
	return &breakError{OtherCluster, fmt.Sprintf("the backup is of cluster %x, and this is cluster %x", want, got)}
}

// continues returns a *breakError unless the cluster still has the history that ends with last.
func (c Cluster) continues(ctx context.Context, last *archive.File) error {
	ctx = ownCopy(ctx)
	info, err := call(ctx, c, adminpb.NewAdminClient(c.Conn).ServerInfo, &adminpb.ServerInfoRequest{})
	if err != nil {
		return err
	}
	if err := sameCluster(info.ClusterId, last.ClusterID); err != nil {
		return err
	}
	// A tenant gets no events of its first revision, which is compacted.
	if len(last.LastChange) > 0 && !(c.OfTenant && last.Compacted == last.Revision) {
		return c.hasLastChange(ctx, last)
	}
	for _, w := range last.Witnesses {
		found, err := call(ctx, c, pb.NewKVClient(c.Conn).Range, &pb.RangeRequest{Key: w.Key, Revision: last.Revision})
		if err != nil {
			return asBreak(err, last.Revision)
		}
		if kv := append(found.Kvs, nil)[0]; !w.Matches(kv.GetModRevision(), kv.GetVersion(), kv.GetValue()) {
			return otherHistory(last.Revision)
		}
	}
	return nil
}

func otherHistory(revision int64) error {
	return &breakError{OtherCluster, fmt.Sprintf("the cluster has other data at revision %d than the backup, so it was replaced or rolled back", revision)}
}

// hasLastChange is continues for an encrypted file, which names no key. It looks for the file's last
// change among the events of that revision.
func (c Cluster) hasLastChange(ctx context.Context, last *archive.File) error {
	// A watch would wait for a future revision. A read fails.
	if _, err := call(ctx, c, pb.NewKVClient(c.Conn).Range, &pb.RangeRequest{Key: []byte{0}, Revision: last.Revision, CountOnly: true}); err != nil {
		return asBreak(err, last.Revision)
	}
	ctx, cancel := context.WithTimeout(ctx, max(c.Timeout, minSilence))
	defer cancel()
	watch, err := pb.NewWatchClient(c.Conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: last.Revision, Fragment: true}
	_ = watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv returns the cause.
	for {
		m, err := watch.Recv()
		switch {
		case err != nil:
			return err
		case m.CompactRevision != 0:
			return asBreak(rpctypes.ErrGRPCCompacted, last.Revision)
		case m.Canceled:
			return status.Errorf(codes.Unavailable, "the server canceled a watch: %s", m.CancelReason)
		}
		for _, event := range m.Events {
			if kv := event.GetKv(); kv.GetModRevision() != last.Revision {
				return otherHistory(last.Revision)
			} else if last.MatchesChange(kv.Key, kv.Version, kv.Value) {
				return nil
			}
		}
		if len(m.Events) > 0 && !m.Fragment {
			return otherHistory(last.Revision)
		}
	}
}
