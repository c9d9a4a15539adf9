package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
)

// serveWithoutData is serve for a standalone proxy.
func (p *Proxy) serveWithoutData() error {
	place := temporaryScratch()
	if place != nil {
		place.Start(p.tasks, p.log)
	}
	p.startInspector(nil)
	p.briefing.inspector.Store(p.inspector)
	p.export(func(s logging.Samples) { p.front.collectFigures(s, dataFigures{}) })
	return p.serve(proxyMeta{&p.front.Meta, p}, proxyStorage{p}, p.cluster.Description().QuotaBytes, place.forResponses(p.log), p.adaptServer)
}

// adaptServer makes calls wait for an overdue briefing, and the member list that of the proxies if this one advertises URLs.
func (p *Proxy) adaptServer(sc *proxy.Config) {
	if len(p.cfg.AdvertiseClientURLs) > 0 {
		sc.Proxies = p.proxiesWithSelf
	}
	ofAllServers := sc.AddOns
	sc.AddOns = func(c *proxy.Config) proxy.AddOns {
		addOns := ofAllServers(c)
		withhold := addOns.Withhold
		addOns.Withhold = func(ctx context.Context, method string) error {
			if err := p.awaitBriefing(ctx, method); err != nil {
				return err
			}
			return withhold(ctx, method)
		}
		return addOns
	}
}

// proxyMeta reports the indexes of the sequencer's node.
type proxyMeta struct {
	*metaStatus
	p *Proxy
}

func (m proxyMeta) Indexes() (committed, applied uint64) {
	d := m.p.cluster.Description()
	return d.Committed, d.Applied
}

// proxyStorage is the proxy.Storage of a standalone proxy. Its sizes are those of the sequencer's node.
type proxyStorage struct{ p *Proxy }

func (s proxyStorage) Size() (total, inUse int64) {
	d := s.p.cluster.Description()
	return d.DbSize, d.DbSizeInUse
}

func (proxyStorage) DiskRoom() (bytes uint64, known bool)               { return 0, false }
func (proxyStorage) LowSpace() bool                                     { return false }
func (proxyStorage) Damaged() (ranges []uint64, outside bool)           { return nil, false }
func (proxyStorage) WaitCompacted(context.Context, int64) error         { return nil }
func (proxyStorage) AwaitFloors(context.Context, mvcc.Thresholds) error { return nil }
func (proxyStorage) Info(uint64, *adminpb.RangeInfo)                    {}
func (proxyStorage) Raft(context.Context, uint64) *adminpb.RaftInfo     { return nil }
func (proxyStorage) Loaded() []uint64                                   { return nil }
func (proxyStorage) LocalLeases() *placementpb.LeaseListed              { return nil }
func (proxyStorage) Await(context.Context, int64) error                 { return nil }

// ProbeRead always succeeds, because a restart would not bring the cluster back.
func (proxyStorage) ProbeRead() error { return nil }

func (s proxyStorage) Status(_ context.Context, revision int64) (index, applied uint64, behind bool) {
	d := s.p.cluster.Description()
	return d.Committed + uint64(revision), d.Applied + uint64(revision), false
}

func (proxyStorage) Defragment(context.Context) error {
	return status.Error(codes.FailedPrecondition, "hawser: a proxy has no storage to defragment; send the request to the members (etcdctl defrag --cluster)")
}

func (s proxyStorage) CompactionHash(ctx context.Context, rev, compacted int64) (*mvcc.CompactionHash, error) {
	if rev <= 0 {
		return nil, nil
	}
	f := s.p.front
	return checkClientOf(f).CompactionHash(ctx, f.Members.Known(), rev, compacted), nil
}

// SaveSnapshot has a member build the snapshot. The sequencer's node is asked last.
func (s proxyStorage) SaveSnapshot(ctx context.Context, tenant uint64, _ func()) (_ proxy.SnapshotFile, err error) {
	c := s.p.front
	var nodes []uint64
	for _, m := range c.Members.Known() {
		if m.Started() && m.NodeId != c.Meta.Leader() {
			nodes = append(nodes, m.NodeId)
		}
	}
	nodes = slices.DeleteFunc(append(nodes, c.Meta.Leader()), func(id uint64) bool { return id == 0 || c.Keyspace.Ranges.Silent(id) })
	err = status.Error(codes.Unavailable, "hawser: no member answers this proxy")
	// A member that is cut off must not answer from its own data while another has a quorum.
	for _, allowLocal := range slices.Compact([]bool{false, acceptsLocalSnapshot(ctx)}) {
		for _, node := range nodes {
			file, failed := s.snapshotOn(ctx, node, tenant, allowLocal)
			if failed == nil {
				return file, nil
			}
			// Any other code says more, and risks say that consent is enough.
			if status.Code(err) == codes.Unavailable || risk.Refused(failed) != nil {
				err = failed
			}
		}
		if code := status.Code(err); code != codes.Unavailable && code != codes.FailedPrecondition {
			return nil, err
		}
	}
	if status.Code(err) == codes.Unavailable && c.Meta.contact.WhenLost().Err() != nil {
		err = export.NeedsRecovery(fmt.Sprintf("no member gives this proxy a snapshot: %s (%s)", status.Convert(err).Message(), membership.ForcedAdvice))
	}
	return nil, err
}

func (s proxyStorage) snapshotOn(ctx context.Context, node, tenant uint64, allowLocal bool) (*forwardedSnapshot, error) {
	conn, err := s.p.conns.Conn(node)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(export.WithConsent(ctx, export.ConsentOf(ctx)))
	var first *placementpb.ProxySnapshotChunk
	stream, err := placementpb.NewProxiesClient(conn).Snapshot(ctx, &placementpb.ProxySnapshotRequest{ClusterId: s.p.front.ClusterID, AllowLocal: allowLocal, Tenant: tenant})
	if err == nil {
		first, err = stream.Recv()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return &forwardedSnapshot{stream: stream, cancel: cancel, size: first.Size}, nil
}

// forwardedSnapshot is a snapshot that a member is sending.
type forwardedSnapshot struct {
	stream grpc.ServerStreamingClient[placementpb.ProxySnapshotChunk]
	cancel context.CancelFunc
	size   int64
}

func (f *forwardedSnapshot) Size() int64 { return f.size }

func (f *forwardedSnapshot) Close() error {
	f.cancel()
	return nil
}

// Send implements proxy.SnapshotFile.
func (f *forwardedSnapshot) Send(out io.Writer) error {
	for left := f.size; left > 0; {
		chunk, err := f.stream.Recv()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		if _, err := out.Write(chunk.Data); err != nil {
			return err
		}
		left -= int64(len(chunk.Data))
	}
	return nil
}
