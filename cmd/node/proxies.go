package node

import (
	"context"
	"errors"
	"runtime"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// proxiesServer answers what standalone proxies ask of this member.
type proxiesServer struct {
	placementpb.UnimplementedProxiesServer
	core *Core
}

// admitProxy returns why a standalone proxy may not talk to the sequencer on this node, or nil.
func (c *Core) admitProxy(id uint64) error {
	switch members := c.Members.List(); {
	case members.Get(id) != nil || members.Removed(id):
		return errors.New("its id is that of a member; restart the proxy")
	// Before the first cut, only the data directory tells the version.
	case c.Version.Current() == placementpb.Version1, placementpb.VersionOf(c.engine.ClusterVersion()) < placementpb.Version2:
		return errProxyVersion
	}
	return nil
}

// Describe implements placementpb.ProxiesServer.
func (s proxiesServer) Describe(context.Context, *placementpb.DescribeMemberRequest) (*placementpb.MemberDescription, error) {
	c := s.core
	d := &placementpb.MemberDescription{
		ClusterId: c.ClusterID, Members: c.Members.List(), ClusterVersion: uint32(c.Version.Current()), QuotaBytes: max(c.cfg.QuotaBytes, 0),
	}
	// A proxy tells clusters apart by incarnations, so it needs this one before it is on record.
	if self := d.Members.Get(c.NodeID); self != nil && !self.Started() {
		d.Members = proto.CloneOf(d.Members)
		d.Members.Get(c.NodeID).Incarnation = c.Incarnation()
	}
	d.DbSize, d.DbSizeInUse = c.Size()
	d.Committed, d.Applied = c.Meta.Indexes()
	return d, nil
}

// proxySnapshotChunkBytes is the size of a snapshot's parts on their way to a proxy.
const proxySnapshotChunkBytes = 1 << 20

// Snapshot implements placementpb.ProxiesServer.
func (s proxiesServer) Snapshot(r *placementpb.ProxySnapshotRequest, stream grpc.ServerStreamingServer[placementpb.ProxySnapshotChunk]) error {
	if r.ClusterId != s.core.ClusterID {
		return status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %x, not %x; if the cluster was restored or forced anew, restart the proxy", s.core.ClusterID, r.ClusterId)
	}
	file, err := s.core.saver.Save(stream.Context(), r.AllowLocal, runtime.Gosched)
	if err != nil {
		return err
	}
	defer file.Close()
	err = stream.Send(&placementpb.ProxySnapshotChunk{Size: file.Size()})
	for sent := int64(0); err == nil && sent < file.Size(); sent += proxySnapshotChunkBytes {
		data := make([]byte, min(proxySnapshotChunkBytes, file.Size()-sent))
		if _, err = file.ReadAt(data, sent); err == nil {
			err = stream.Send(&placementpb.ProxySnapshotChunk{Data: data})
		}
	}
	return err
}
