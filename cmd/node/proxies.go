package node

import (
	"bytes"
	"context"
	"runtime"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Describe implements placementpb.ProxiesServer. A proxy has no disk, so it learns here how the members protect their
// keys, what they have revoked, and which connections they have ended.
func (s peerServer) Describe(_ context.Context, r *placementpb.DescribeMemberRequest) (*placementpb.MemberDescription, error) {
	cfg := &s.n.cfg.Config
	d := s.core.Describe()
	d.DemandsClientCertificates, d.Encrypts, d.Audits = demandsClientCertificates(cfg), encryptsClients(cfg), cfg.Audit.Path != ""
	d.Settings = s.sharedSettings()
	d.AwaitsLogins = cfg.InitialRootPassword != "" && !background.Closed(s.n.ready)
	d.Revocations = map[string]*placementpb.Revocations{}
	for name, port := range s.n.tlsPorts() {
		known, wanted := r.KnownRevocations[name]
		if wanted && port.Revocations().Digest != known {
			d.Revocations[name] = port.Revocations()
		}
	}
	d.Endings = s.n.inspector.Brief(r.ProxyId, time.Duration(r.EndingsWithinMs)*time.Millisecond)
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

// proxySnapshotChunkBytes is the largest size of a snapshot's parts on their way to a proxy.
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
	if err := stream.Send(&placementpb.ProxySnapshotChunk{Size: file.Size(), Tenant: r.Tenant}); err != nil {
		return err
	}
	return file.Send(proxySnapshotStream{stream})
}

// proxySnapshotStream sends what is written to it to a proxy.
type proxySnapshotStream struct {
	stream grpc.ServerStreamingServer[placementpb.ProxySnapshotChunk]
}

func (s proxySnapshotStream) Write(p []byte) (n int, _ error) {
	for data := range slices.Chunk(p, proxySnapshotChunkBytes) {
		if err := s.stream.Send(&placementpb.ProxySnapshotChunk{Data: bytes.Clone(data)}); err != nil {
			return n, err
		}
		n += len(data)
		runtime.Gosched()
	}
	return n, nil
}
