package node

import (
	"context"
	"runtime"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxRevocationBytes keeps a description below gRPC's default limit for a message. It is enough for 50,000 certificates.
const maxRevocationBytes = 3 << 20

// Describe implements placementpb.ProxiesServer. A proxy has no disk, so it learns here what the members have revoked.
func (s peerServer) Describe(_ context.Context, r *placementpb.DescribeMemberRequest) (*placementpb.MemberDescription, error) {
	d := s.core.Describe()
	d.DemandsClientCertificates = demandsClientCertificates(&s.n.cfg.Config)
	revocations, digest := s.n.clientTLS.Revocations()
	if r.WithRevocations && digest != r.KnownRevocations && len(revocations) <= maxRevocationBytes {
		d.Revocations = revocations
		d.RevocationsDigest = digest
	}
	return d, nil
}

// Describe returns what a standalone proxy learns from this member.
func (c *Core) Describe() *placementpb.MemberDescription {
	d := &placementpb.MemberDescription{
		ClusterId: c.ClusterID, Members: c.Members.ForProxy(), ClusterVersion: uint32(c.Version.Current()), QuotaBytes: max(c.cfg.QuotaBytes, 0),
	}
	d.DbSize, d.DbSizeInUse = c.Size()
	d.Committed, d.Applied = c.Meta.Indexes()
	return d
}

// proxySnapshotChunkBytes is the size of a snapshot's parts on their way to a proxy.
const proxySnapshotChunkBytes = 1 << 20

// Snapshot implements placementpb.ProxiesServer.
func (s peerServer) Snapshot(r *placementpb.ProxySnapshotRequest, stream grpc.ServerStreamingServer[placementpb.ProxySnapshotChunk]) error {
	if r.ClusterId != s.core.ClusterID {
		return status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %x, not %x; if the cluster was restored or forced anew, restart the proxy", s.core.ClusterID, r.ClusterId)
	}
	file, err := s.core.saveSnapshot(stream.Context(), r.Tenant, r.AllowLocal, runtime.Gosched)
	if err != nil {
		return err
	}
	defer file.Close()
	err = stream.Send(&placementpb.ProxySnapshotChunk{Size: file.Size(), Tenant: r.Tenant})
	for sent := int64(0); err == nil && sent < file.Size(); sent += proxySnapshotChunkBytes {
		data := make([]byte, min(proxySnapshotChunkBytes, file.Size()-sent))
		if _, err = file.ReadAt(data, sent); err == nil {
			err = stream.Send(&placementpb.ProxySnapshotChunk{Data: data})
		}
	}
	return err
}
