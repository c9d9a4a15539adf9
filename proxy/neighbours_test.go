package proxy

import (
	"cmp"
	"context"
	"iter"
	"math"
	"net/http"
	"runtime"
	"time"

	"go.uber.org/zap"
	"golang.org/x/crypto/bcrypt"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

// config returns that of a server on the backend: a cluster of one member, without users or quotas.
func (b *backend) config(change ...func(*Config)) *Config {
	passwords, err := auth.NewPasswords(bcrypt.MinCost)
	if err != nil {
		b.t.Fatal(err)
	}
	ready := make(chan struct{})
	close(ready)
	c := &Config{
		ClusterID: clusterID, MemberID: memberID, Version: "v0-test",
		Router: b.router, Guard: fakeauth.NewGuard(fakeauth.Off{}, fakeauth.Names{}, false), Passwords: passwords,
		Role: standby.New(standby.Config{}), Limiter: new(admission.UserLimiter), Inspector: loneInspector(),
		AddOns: noAddOns, Metrics: NewMetrics(), Logger: zap.NewNop(), Ready: ready, Debug: http.NotFoundHandler(),
		Storage: fakeStorage{backend: b}, Cluster: &fakeCluster{}, ClusterVersion: unknownVersion{}, Meta: b, Alarms: &b.alarms, Policy: noPolicy{},
		Members: &fakeMembers{known: []*placementpb.Node{
			{NodeId: memberID, Name: "default", PeerUrls: []string{"http://localhost:2380"}, ClientUrls: []string{"http://localhost:2379"}},
		}},
	}
	for _, f := range change {
		f(c)
	}
	c.fillDefaults()
	c.Admission = cmp.Or(c.Admission, newAdmission(admission.Config{MaxWait: c.RequestTimeout / 2}, c.Router.HasRoomFor))
	return c
}

// noAddOns leaves etcd's API as it is: calls pass only this package's gates.
func noAddOns(*Config) AddOns {
	return AddOns{
		Withhold:    func(context.Context, string) error { return nil },
		Write:       []KeyGate{RetryAfterOutage, Translate, ChargePrefixQuota, Admit, CheckQuota, Execute},
		Read:        []KeyGate{RetryAfterOutage, Translate, Admit, Execute},
		RangeStream: []KeyGate{RetryAfterOutage, Translate, Admit, ExecuteStream},
		Compaction:  []KeyGate{RetryAfterOutage, AdmitCompaction, ExecuteCompaction},
		Watch:       func(s WatchStream) WatchStream { return s },
		Follow:      func(s adminpb.FollowServer) adminpb.FollowServer { return s },
		Backups:     func(context.Context) (admin.Backups, uint64, error) { return nil, 0, nil },
		Tenants:     noTenants{}, Departures: adminpb.UnimplementedTenantDeparturesServer{},
	}
}

type noTenants struct{ admin.Tenants }

func (noTenants) Current() (*placementpb.TenantSet, uint64) { return nil, 0 }
func (noTenants) Describe([]byte) []*adminpb.Tenant         { return nil }
func (noTenants) Users() []admin.User                       { return nil }

// newAdmission returns a controller on an idle machine, by default with the system's clock.
func newAdmission(cfg admission.Config, hasRoom func(bytes int64, urgent bool) bool) *admission.Controller {
	if cfg.Now == nil {
		start := time.Now()
		cfg.Now, cfg.After = func() time.Duration { return time.Since(start) }, background.System{}.After
	}
	cfg.Cores, cfg.Congested = runtime.GOMAXPROCS(0), func() bool { return false }
	cfg.Background = workbudget.New(cfg.Now, new(monitor.Monitor), float64(max(cfg.Cores, 2)))
	return admission.New(cfg, hasRoom)
}

// watchConfig has the parts of a Watch service that tests choose. All are optional.
type watchConfig struct {
	Service   *watch.Hub
	Current   func(context.Context, uint64) (revision, compacted int64, err error)
	Known     func() (int64, bool)
	Versions  watch.Versions
	Guard     *guard.Guard
	Admission *admission.Controller
	Responses *router.Responses

	MemberID      uint64
	FragmentBytes int
}

// noTerm is a meta group that adds nothing to headers.
type noTerm struct{ Meta }

func (noTerm) Term() uint64 { return 0 }

// newWatchServer returns a Watch service without a Server.
func newWatchServer(cfg watchConfig) *watchServer {
	if cfg.Known == nil {
		cfg.Known = func() (int64, bool) { return 0, false }
	}
	c := &Config{
		Logger:   zap.NewNop(),
		MemberID: cfg.MemberID, Settings: Settings{MaxRequestBytes: cfg.FragmentBytes - grpcOverheadBytes},
		Watches: WatchSource{
			Service: cfg.Service, Current: cfg.Current, Known: cfg.Known, Versions: cfg.Versions,
		},
		Router: router.New(router.Config{Responses: cmp.Or(cfg.Responses, router.NewResponses(math.MaxInt64/4))}),
		Guard:  cmp.Or(cfg.Guard, fakeauth.NewGuard(fakeauth.Off{}, fakeauth.Names{}, false)), Admission: cfg.Admission, Meta: noTerm{}, Metrics: NewMetrics(),
		Role: standby.New(standby.Config{}), Limiter: new(admission.UserLimiter), Inspector: &inspect.Inspector{Sampler: inspect.NewSampler(time.Now())},
	}
	return &watchServer{wrap: noAddOns(c).Watch, refusals: newRefusalLog(c), Config: c}
}

// loneInspector is that of a server which knows no other.
func loneInspector() *inspect.Inspector {
	return inspect.New(inspect.Config{
		Meters: new(usage.Cluster), Members: func() []*placementpb.Node { return nil },
		Proxies: func() placementpb.ProxyList { return nil }, Revision: func() int64 { return 1 },
	})
}

// fakeStorage is a backend's data, which is never behind.
type fakeStorage struct {
	*backend
	unsupported
}

// unsupported has the methods that no test calls.
type unsupported struct{ Storage }

func (fakeStorage) Await(context.Context, int64) error    { return nil }
func (fakeStorage) ProbeRead() error                      { return nil }
func (fakeStorage) LocalLeases() *placementpb.LeaseListed { return nil }
func (fakeStorage) DiskRoom() (uint64, bool)              { return 0, false }

func (s fakeStorage) Status(_ context.Context, revision int64) (index, applied uint64, behind bool) {
	index, applied = s.Indexes()
	return index + uint64(revision), applied + uint64(revision), false
}

func (fakeStorage) CompactionHash(context.Context, int64, int64) (*mvcc.CompactionHash, error) {
	return nil, nil
}

// fakeCluster never loses contact with the sequencer.
type fakeCluster struct {
	Cluster
	awaited string
}

func (*fakeCluster) ContactLost() context.Context                               { return context.Background() }
func (*fakeCluster) Stalled() error                                             { return nil }
func (c *fakeCluster) Awaited() string                                          { return c.awaited }
func (*fakeCluster) Now() time.Time                                             { return time.Now() }
func (*fakeCluster) NodeLoads(context.Context) map[uint64]*placementpb.NodeLoad { return nil }
func (*fakeCluster) MetaVoters() []uint64                                       { return nil }
func (*fakeCluster) FollowStatus() *adminpb.FollowStatus                        { return nil }

func (*fakeCluster) OpenMoves() iter.Seq2[*placementpb.Tenant, *adminpb.FollowStatus] {
	return func(func(*placementpb.Tenant, *adminpb.FollowStatus) bool) {}
}

func (*fakeCluster) Ask(context.Context, *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	return &placementpb.PlacementResult{}, nil
}

func (*fakeCluster) ReplicaFigures(context.Context, uint64, []uint64) ([]*placementpb.ReplicaFigures, error) {
	return nil, nil
}

type unknownVersion struct{ admin.ClusterVersion }

func (unknownVersion) Current() placementpb.Version { return 0 }

type noPolicy struct{ Policy }

func (noPolicy) Current() *placementpb.Policy { return nil }
func (noPolicy) HasQuotas() bool              { return false }

// newWatchService is NewService with stand-ins for the neighbours that cfg lacks.
func newWatchService(f *watch.Frontier, cfg watch.Config) *watch.Hub {
	if cfg.EventsComplete == nil {
		cfg.EventsComplete = func(_, _ []byte, _ int64) int64 { return math.MaxInt64 }
	}
	cfg.Floors, cfg.Opened, cfg.Logger = func() mvcc.Thresholds { return mvcc.Thresholds{} }, func() {}, zap.NewNop()
	return watch.NewHub(f, cfg)
}

// startWatch runs the tasks of a hub until stop, which waits for them.
func startWatch(h *watch.Hub) (stop func()) {
	tasks := background.NewGroup(background.System{})
	h.StartTasks(tasks)
	return func() {
		tasks.Stop()
		tasks.Wait()
	}
}
