// Package inspect answers what fills the keyspace (usage.go), who uses it (traffic*.go, callstats.go) and what has
// happened (events*.go), from the parts that all servers contribute. It names the servers that do not answer. It must
// never keep a value or need a quorum. See DESIGN.md.
package inspect

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Config is what an Inspector is made of.
type Config struct {
	// Meters measure the replicas, and are the way to the other members.
	Meters *usage.Cluster
	// Standalone says that this server is a proxy. Name and Release are its own.
	Standalone    bool
	Name, Release string
	// Date returns the cluster's date.
	Date func() time.Time
	// Members returns the members as this server knows them.
	Members func() []*placementpb.Node
	// Proxies returns the standalone proxies that the cluster knows, and Revision the newest that this server does.
	Proxies  func() placementpb.ProxyList
	Revision func() int64
	// Connections counts those of a standalone proxy's clients.
	Connections func() uint64
	// Events is the member's own log. A standalone proxy has none.
	Events *EventLog
	// TLSFiles describes those that this server uses.
	TLSFiles func() []*adminpb.TLSFile
	Clients  Clients
}

const (
	// answerTimeout is how long a server is given to answer.
	answerTimeout = 1500 * time.Millisecond
	maxDepth      = 16
)

// Inspector is one server's part in inspecting the cluster. It is safe for concurrent use.
type Inspector struct {
	// Sampler takes the traffic of this server's clients.
	Sampler *Sampler

	cfg     Config
	proxies proxies
	endings endings
	briefed briefed
}

// New returns an Inspector. Its samples are bounded in time only after Start.
func New(cfg Config) *Inspector {
	return &Inspector{cfg: cfg, Sampler: NewSampler(time.Now()), proxies: proxies{byID: map[uint64]*proxy{}}, briefed: briefed{since: time.Now(), at: map[uint64]time.Time{}}}
}

// Start does the background work until the group stops.
func (x *Inspector) Start(g *background.Group) {
	if x.cfg.Standalone {
		g.Go(func(t *background.Task) { x.poll(t.Context()) })
	}
	g.Every(time.Second, func(*background.Task) {
		x.Sampler.Tick(time.Now())
		x.proxies.list() // forgets those that are gone
		x.forgetBriefings()
	})
}

// call sends a request to another member. It ends with ctx, or after timeout.
func (x *Inspector) call(ctx context.Context, node uint64, method string, in, out proto.Message, timeout time.Duration) error {
	answered := make(chan error, 1)
	defer context.AfterFunc(ctx, x.cfg.Meters.Call(node, method, in, out, timeout, func(err error) { answered <- err }))()
	return <-answered
}

// atMost rejects an argument above its largest allowed value.
func atMost[N int | uint32](name string, value, largest N) error {
	if value > largest {
		return status.Errorf(codes.InvalidArgument, "hawser: %s is %d; use at most %d", name, value, largest)
	}
	return nil
}

// Top returns the busiest prefixes, keys and clients of the cluster.
func (x *Inspector) Top(ctx context.Context, r *adminpb.TopRequest) (*adminpb.TopResponse, error) {
	if _, known := adminpb.TopRequest_Order_name[int32(r.Order)]; !known {
		return nil, status.Errorf(codes.InvalidArgument, "hawser: unknown order %d", r.Order)
	}
	if err := cmp.Or(
		atMost("the length of the prefix", len(r.Prefix), MaxKeyBytes), atMost("the depth", r.Depth, maxDepth),
		atMost("the limit", r.Limit, MaxTopEntries), atMost("the window in seconds", r.WindowSeconds, MaxWindowSeconds),
	); err != nil {
		return nil, err
	}
	r = proto.CloneOf(r)
	r.Depth, r.Limit, r.WindowSeconds = cmp.Or(r.Depth, 2), cmp.Or(r.Limit, 10), cmp.Or(r.WindowSeconds, 10)
	return mergeTop(r, x.gather(ctx, &adminpb.SampleRequest{Top: r})), nil
}

// HeatMap returns the cluster's traffic by key span and time.
func (x *Inspector) HeatMap(ctx context.Context, r *adminpb.HeatMapRequest) (*adminpb.HeatMapResponse, error) {
	if err := cmp.Or(
		atMost("the length of the prefix", len(r.Prefix), MaxHeatKeyBytes), atMost("the number of rows", r.MaxRows, 256),
		atMost("the window in seconds", r.WindowSeconds, MaxHistorySeconds),
	); err != nil {
		return nil, err
	}
	r = proto.CloneOf(r)
	r.MaxRows, r.WindowSeconds = cmp.Or(r.MaxRows, 48), cmp.Or(r.WindowSeconds, 600)
	return mergeHeat(r, x.gather(ctx, &adminpb.SampleRequest{HeatMap: r, UnixMs: time.Now().UnixMilli()}), time.Now()), nil
}

// Events returns the last events of the cluster, from the logs of all members.
func (x *Inspector) Events(ctx context.Context, r *adminpb.ListEventsRequest) (*adminpb.ListEventsResponse, error) {
	if err := atMost("the limit", r.Limit, MaxListedEvents); err != nil {
		return nil, err
	}
	for _, kind := range r.Kinds {
		if !slices.Contains(EventKinds, kind) {
			return nil, status.Errorf(codes.InvalidArgument, "hawser: unknown kind of event %.40q; use %s", kind, strings.Join(EventKinds, ", "))
		}
	}
	r = &adminpb.ListEventsRequest{Limit: cmp.Or(r.Limit, 50), Kinds: slices.Compact(slices.Sorted(slices.Values(r.Kinds)))}
	members := slices.DeleteFunc(x.gather(ctx, &adminpb.SampleRequest{Events: r}), func(s *adminpb.ServerSample) bool { return s.Server.Proxy })
	return mergeEvents(members, int(r.Limit)), nil
}

// TLS returns the TLS files of each server, members first.
func (x *Inspector) TLS(ctx context.Context) (servers []*adminpb.ServerTLS) {
	for _, s := range x.gather(ctx, &adminpb.SampleRequest{Tls: true}) {
		if s.Tls == nil && s.Server.Error == "" {
			s.Server.Error = "runs a release that does not report its TLS files"
		}
		servers = append(servers, &adminpb.ServerTLS{Server: s.Server, Files: s.Tls.GetFiles()})
	}
	return servers
}

// gather returns one sample for each server that should run, members first.
func (x *Inspector) gather(ctx context.Context, r *adminpb.SampleRequest) []*adminpb.ServerSample {
	samples := x.gatherReached(ctx, r)
	return withProxies(samples, x.unreachedProxies(samples))
}

// gatherReached returns one sample for each member, and then for each proxy that polls one of them.
func (x *Inspector) gatherReached(ctx context.Context, r *adminpb.SampleRequest) []*adminpb.ServerSample {
	r = proto.CloneOf(r) // The calls of an earlier round may still read it.
	r.ClusterId, r.Revision = x.cfg.Meters.ClusterID, x.cfg.Revision()
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	members := x.cfg.Members()
	answers := make([][]*adminpb.ServerSample, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			resp, err := &adminpb.SampleResponse{}, error(nil)
			if m.NodeId == x.cfg.Meters.NodeID {
				resp = x.sampleWithProxies(ctx, r)
			} else {
				err = x.call(ctx, m.NodeId, adminpb.Inspection_Sample_FullMethodName, r, resp, answerTimeout)
			}
			if err != nil || len(resp.Servers) == 0 {
				resp = &adminpb.SampleResponse{Servers: []*adminpb.ServerSample{{}}}
			}
			resp.Servers[0].Server = answerOf(m, err)
			answers[i] = resp.Servers
		})
	}
	asking.Wait()
	var all, proxies []*adminpb.ServerSample
	if x.cfg.Standalone {
		proxies = append(proxies, x.sample(r))
	}
	for _, a := range answers {
		all, proxies = append(all, a[0]), append(proxies, a[1:]...)
	}
	// A proxy that has changed its member is listed by both. Its answer sorts before an error.
	proxies = slices.DeleteFunc(proxies, func(s *adminpb.ServerSample) bool { return s.Server == nil })
	slices.SortStableFunc(proxies, func(a, b *adminpb.ServerSample) int {
		return cmp.Or(cmp.Compare(a.Server.Id, b.Server.Id), cmp.Compare(a.Server.Error, b.Server.Error))
	})
	return append(all, slices.CompactFunc(proxies, func(a, b *adminpb.ServerSample) bool { return a.Server.Id == b.Server.Id })...)
}

const noAnswer = "does not answer"

func answerOf(m *placementpb.Node, err error) *adminpb.ServerAnswer {
	a := &adminpb.ServerAnswer{Id: m.NodeId, Name: m.Name}
	switch status.Code(err) {
	case codes.OK:
	case codes.Internal:
		a.Error = strings.ToValidUTF8(status.Convert(err).Message(), "?")
	default:
		a.Error = noAnswer
	}
	return a
}

// sample returns this server's own traffic, events, TLS files or connections, or ends or checks a session.
func (x *Inspector) sample(r *adminpb.SampleRequest) *adminpb.ServerSample {
	s := &adminpb.ServerSample{Server: &adminpb.ServerAnswer{Id: x.cfg.Meters.NodeID, Name: x.cfg.Name, Proxy: x.cfg.Standalone, Release: x.cfg.Release}}
	if x.cfg.Standalone && r != nil {
		s.Server.Connections = new(x.cfg.Connections())
		s.Server.LagRevisions = new(uint64(max(r.Revision-x.cfg.Revision(), 0)))
	}
	if c := r.GetConnections(); c != nil {
		s.Connections = x.cfg.Clients.UserConnections(&adminpb.UserConnectionsRequest{User: c.User})
	}
	if r.GetConnections().GetDisconnect() {
		id := cmp.Or(r.EndingId, newEndingID()) // Release 0.9.0 sends none.
		x.end(&placementpb.Ending{Id: id, User: r.Connections.User})
	}
	if id := r.GetEndSession(); id != "" {
		x.cfg.Clients.EndSession(id)
	}
	if session := r.GetCheckSession(); session != nil {
		s.Session = x.cfg.Clients.SessionState(session)
	}
	if top := r.GetTop(); top != nil {
		s.Top = x.Sampler.Top(top, time.Now())
	}
	if heat := r.GetHeatMap(); heat != nil {
		s.Periods = x.Sampler.Heat(heat, time.Now(), time.UnixMilli(r.UnixMs))
	}
	if events := r.GetEvents(); events != nil && !x.cfg.Standalone {
		s.Events = x.cfg.Events.List(events)
	}
	if r.GetTls() {
		s.Tls = &adminpb.ServerTLS{Files: x.cfg.TLSFiles()}
	}
	return s
}
