package embed_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/embed/embedtest"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

func onDisk(t *testing.T) *embed.Config { return &embed.Config{Dir: t.TempDir(), Logger: zap.NewNop()} }

func withPeer(t *testing.T, c *embed.Config) string {
	c.ListenPeerUrls = []url.URL{{Scheme: "http", Host: ports.Loopback(t)}}
	c.AdvertisePeerUrls = c.ListenPeerUrls
	return c.ListenPeerUrls[0].String()
}

// eventually waits until problem returns "".
func eventually(t *testing.T, problem func() string) {
	t.Helper()
	limit, tick := time.After(30*time.Second), time.Tick(20*time.Millisecond)
	for text := problem(); text != ""; text = problem() {
		select {
		case <-limit:
			t.Fatal(text)
		case <-tick:
		}
	}
}

// openFiles is empty on systems other than Linux.
func openFiles() (names []string) {
	for _, path := range must(filepath.Glob("/proc/self/fd/*")) {
		if name, err := os.Readlink(path); err == nil && !strings.HasPrefix(name, "anon_inode") {
			names = append(names, name)
		}
	}
	return names
}

// noLeaks returns a check that no goroutine or file was added since the call.
func noLeaks(t *testing.T) (check func()) {
	goroutines, files := runtime.NumGoroutine(), len(openFiles())
	return func() {
		t.Helper()
		eventually(t, func() string {
			if runtime.NumGoroutine() <= goroutines && len(openFiles()) <= files {
				return ""
			}
			var stacks strings.Builder
			must(0, pprof.Lookup("goroutine").WriteTo(&stacks, 1))
			return fmt.Sprintf("before: %d goroutines and %d files; now %q and\n%s", goroutines, files, openFiles(), &stacks)
		})
	}
}

// memoryInUse returns Go's live heap, and Pebble's report of what the process holds outside it.
func memoryInUse() (heap int64, native string) {
	runtime.GC()
	runtime.GC() // A sync.Pool is empty after two collections.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	db := must(pebble.Open("", &pebble.Options{FS: vfs.NewMem(), Logger: zap.NewNop().Sugar()}))
	defer db.Close()
	return int64(stats.HeapAlloc), regexp.MustCompile(`Cgo memory usage.*`).FindString(db.Metrics().String())
}

func TestRestartsLeakNothing(t *testing.T) {
	rounds, cfg, check := 100, onDisk(t), noLeaks(t)
	if testing.Short() {
		rounds = 10
	}
	cfg.Registerer, cfg.OnFatal = prometheus.NewRegistry(), func(error) {}
	cfg.Logger, cfg.LogOutputs = nil, []string{filepath.Join(t.TempDir(), "log")}
	listening(cfg)
	var heapBefore int64
	var nativeBefore string
	for round := range rounds + 1 {
		ctx := deadline.Context(t)
		s := must(embed.Start(ctx, cfg))
		c := s.Client()
		events := c.Watch(ctx, "k")
		must(c.KeepAlive(ctx, must(c.Grant(ctx, 60)).ID))
		must(c.Put(ctx, "k", "v"))
		if got := deadline.Receive(t, events).Events[0].Kv.Version; got != int64(round+1) {
			t.Fatalf("round %d: version %d", round, got)
		}
		must(0, s.Close())
		if err, open := deadline.ReceiveOK(t, s.Err()); open {
			t.Fatal(err)
		}
		if round == 0 {
			heapBefore, nativeBefore = memoryInUse()
		}
	}
	check()
	eventually(t, func() string {
		heap, native := memoryInUse()
		growth := fmt.Sprintf("the heap grew by %d KiB\nbefore: %s\nafter: %s", (heap-heapBefore)>>10, nativeBefore, native)
		if heap-heapBefore > 1<<20 || native == "" || native != nativeBefore {
			return growth
		}
		t.Log(growth)
		return ""
	})
}

func TestAFailedStartLeavesNothingRunning(t *testing.T) {
	busy := must(net.Listen("tcp", "127.0.0.1:0"))
	defer busy.Close()
	used, ctx := onDisk(t), deadline.Context(t)
	used.Registerer = prometheus.NewRegistry()
	defer must(embed.Start(ctx, used)).Close()
	absent := "http://" + ports.Loopback(t)
	for _, tc := range []struct {
		want   string
		change func(*embed.Config)
	}{
		{"address already in use", func(c *embed.Config) { c.ListenMetricsUrls = []url.URL{{Scheme: "http", Host: busy.Addr().String()}} }},
		{used.Dir, func(c *embed.Config) { c.Dir = used.Dir }},
		{"Registerer", func(c *embed.Config) { c.Registerer = used.Registerer }},
		{"audit", func(c *embed.Config) { c.Flags = append(c.Flags, "--audit-log-path", t.TempDir()) }},
		{"ListenPeerUrls", func(c *embed.Config) {
			c.InitialCluster = "default=" + withPeer(t, c) + ",b=" + absent
			c.ListenPeerUrls = nil
		}},
		{"deadline", func(c *embed.Config) { c.InitialCluster = "default=" + withPeer(t, c) + ",b=" + absent }},
		{"deadline", func(c *embed.Config) {
			withPeer(t, c)
			c.Flags = append(c.Flags, "--join", absent, "--initial-cluster-token=t")
		}},
	} {
		cfg, limit := onDisk(t), time.Minute
		if tc.want == "deadline" {
			limit = 300 * time.Millisecond
		}
		listening(cfg)
		tc.change(cfg)
		check := noLeaks(t)
		ctx, cancel := context.WithTimeout(ctx, limit)
		_, err := embed.Start(ctx, cfg)
		cancel()
		if err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Fatalf("got %v, want %s", err, tc.want)
		}
		check()
	}
}

func TestCloseUnderLoadKeepsAcknowledgedWrites(t *testing.T) {
	cfg, ctx := onDisk(t), deadline.Context(t)
	starting, cancel := context.WithCancel(ctx)
	s := must(embed.Start(starting, cfg))
	cancel() // It limits only the start.
	var written atomic.Int64
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			for {
				if _, err := s.Client().Put(ctx, "k", ""); err != nil {
					return
				}
				if written.Add(1) == 100 {
					must(0, s.Close())
				}
			}
		})
	}
	writers.Wait()
	s = must(embed.Start(ctx, cfg))
	defer s.Close()
	if got := must(s.Client().Get(ctx, "k")).Kvs[0].Version; got != written.Load() {
		t.Errorf("%d writes are stored, and %d were acknowledged", got, written.Load())
	}
}

func TestAMemberJoinsAndIsRemoved(t *testing.T) {
	a, b, ctx := onDisk(t), onDisk(t), deadline.Context(t)
	peerA, peerB := withPeer(t, a), withPeer(t, b)
	b.Name, b.ClusterState, b.InitialCluster = "b", "existing", "default="+peerA+",b="+peerB
	defer noLeaks(t)()
	first := must(embed.Start(ctx, a))
	defer first.Close()
	must(first.Client().Put(ctx, "k", "v"))
	id := must(first.Client().MemberAddAsLearner(ctx, []string{peerB})).Member.ID
	second := must(embed.Start(ctx, b))
	defer second.Close()
	if got := must(second.Client().Get(ctx, "k", clientv3.WithSerializable())); got.Header.MemberId != id {
		t.Errorf("got %v", got)
	}
	must(first.Client().MemberRemove(ctx, id))
	if err := deadline.Receive(t, second.Err()); !errors.Is(err, embed.ErrMemberRemoved) {
		t.Fatal(err)
	}
	if _, err := embed.Start(ctx, b); !errors.Is(err, embed.ErrMemberRemoved) {
		t.Errorf("restart: %v", err)
	}
	must(0, second.Close())
}

func TestWithoutURLsThereIsNoSocket(t *testing.T) {
	peer := "http://" + ports.Loopback(t)
	sockets := func() int { return strings.Count(strings.Join(openFiles(), " "), "socket:") }
	before := sockets()
	s := embedtest.Start(t)
	if _, err := s.Client().MemberAdd(deadline.Context(t), []string{peer}); err == nil || !strings.Contains(err.Error(), "ListenPeerUrls") {
		t.Errorf("MemberAdd: %v", err)
	}
	if s.ClientAddr() != "" || sockets() > before {
		t.Errorf("address %q, files %q", s.ClientAddr(), openFiles())
	}
}

func TestServersShareARegistryAndLeaveGlobalOnesAlone(t *testing.T) {
	registry := prometheus.NewRegistry()
	var servers []*embed.Server
	for _, name := range []string{"a", "b"} {
		servers = append(servers, embedtest.Start(t, func(c *embed.Config) {
			c.Registerer = prometheus.WrapRegistererWith(prometheus.Labels{"server": name}, registry)
		}))
	}
	series := func(g prometheus.Gatherer, prefix string) (n int) {
		for _, family := range must(g.Gather()) {
			if strings.HasPrefix(family.GetName(), prefix) {
				n += len(family.Metric)
			}
		}
		return n
	}
	if g := prometheus.DefaultGatherer; series(g, "") != series(g, "go_")+series(g, "process_") {
		t.Error("the default registry has further metrics")
	}
	for i, s := range servers {
		if got := series(registry, "etcd_server_has_leader"); got != 2-i || series(registry, "go_")+series(registry, "process_") > 0 {
			t.Errorf("%d servers have %d series, or metrics of the process", 2-i, got)
		}
		must(0, s.Close())
	}
	if _, pattern := http.DefaultServeMux.Handler(httptest.NewRequest(http.MethodGet, "/debug/pprof/", nil)); pattern != "" {
		t.Errorf("http.DefaultServeMux serves %s", pattern)
	}
	if files := protoregistry.GlobalFiles; files.NumFilesByPackage("v3lockpb")+files.NumFilesByPackage("v3electionpb") > 0 {
		t.Error("the protobuf registry has names of etcd's server; run `make generate`")
	}
}

func TestAFatalDiskErrorRunsTheHookAndEndsTheProcess(t *testing.T) {
	const childEnv = "HAWSER_TEST_FATAL_DIR"
	if dir := os.Getenv(childEnv); dir != "" {
		var broken atomic.Bool
		fs := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if broken.Load() && op.Kind == errorfs.OpFileWrite {
				return syscall.EIO
			}
			return nil
		}))
		s := must(embed.Start(node.WithDisk(t.Context(), fs), &embed.Config{Dir: dir, Logger: zap.NewNop(), OnFatal: func(cause error) {
			fmt.Println("hook:", errors.Is(cause, syscall.EIO))
		}}))
		broken.Store(true)
		_, err := s.Client().Put(t.Context(), "k", "v")
		panic(fmt.Sprint("the put returned ", err))
	}
	child := exec.CommandContext(deadline.Context(t), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childEnv+"="+t.TempDir())
	out, err := child.CombinedOutput()
	if child.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "hook: true") || !strings.Contains(string(out), "hawser: fatal error") {
		t.Errorf("%v: %s", err, out)
	}
}

// Programs keep certificates and other files of their own in the data directory.
func TestTheProgramsFilesInTheDirectoryStay(t *testing.T) {
	cfg := onDisk(t)
	path := filepath.Join(cfg.Dir, "secrets", "key.pem")
	must(0, errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)))
	for range 2 {
		must(0, must(embed.Start(deadline.Context(t), cfg)).Close())
		must(os.Stat(path))
	}
}

func TestAnotherMembersDirectoryIsRefusedWithoutALeak(t *testing.T) {
	a, b := onDisk(t), onDisk(t)
	a.InitialCluster = "default=" + withPeer(t, a) + ",b=" + withPeer(t, b)
	b.Name, b.InitialCluster = "b", a.InitialCluster
	defer noLeaks(t)()
	ctx, started := deadline.Context(t), make(chan *embed.Server)
	go func() { started <- must(embed.Start(ctx, a)) }()
	second := must(embed.Start(ctx, b))
	must(0, errors.Join(deadline.Receive(t, started).Close(), second.Close()))
	b.Dir = a.Dir
	if _, err := embed.Start(ctx, b); err == nil || !strings.Contains(err.Error(), a.Dir) {
		t.Errorf("got %v", err)
	}
}
