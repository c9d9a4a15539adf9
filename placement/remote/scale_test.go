package remote

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/direct"
)

// The cluster of BenchmarkHundredNodes. Node 0 is the sequencer's, and the first scaleVoters vote in
// the meta group.
const (
	scaleNodes  = 100
	scaleVoters = 5
	scaleRanges = 10_000
	// scaleWrites is the number of writes in one iteration.
	scaleWrites = 1000
	scaleTick   = 100 * time.Millisecond
	// scaleWindow is the peer transport's stream window. Without one, gRPC adds pings.
	scaleWindow = 4 << 20
)

// BenchmarkHundredNodes measures one sequencer that serves 99 other nodes and 10,000 ranges over
// loopback. The nodes run in a second process (scalenodes_test.go), so this one's CPU time is the
// sequencer's. The service, its server and the nodes' clients and links are the product's. The meta
// group's Raft is a model, so its messages and fsyncs are not in the figures, and neither is TLS.
//
// Both figures include the queries, keep-alives and cuts that come with a write. The time under the
// lock is CPU time from a profile, which -artifacts keeps.
//
//	go test ./placement/remote -run '^$' -bench HundredNodes -benchtime 5s
func BenchmarkHundredNodes(b *testing.B) {
	for _, load := range []scaleLoad{
		{"paced", 1, 50 * time.Millisecond},
		{"100-writers", 1, 0},
		{"1600-writers", 16, 0},
	} {
		b.Run(load.name, func(b *testing.B) {
			progress := startScaleNodes(b, startScaleSequencer(b), load)
			profile := filepath.Join(b.ArtifactDir(), "sequencer.pprof")
			stopProfile := startProfile(b, profile)
			b.ReportAllocs()
			before := cpuTime(b)
			for b.Loop() {
				progress()
			}
			used, writes := cpuTime(b)-before, float64(b.N*scaleWrites)
			stopProfile()
			b.ReportMetric(writes/b.Elapsed().Seconds(), "writes/s")
			b.ReportMetric(float64(used.Microseconds())/writes, "cpu-µs/write")
			b.ReportMetric(float64(used.Microseconds())*lockedShare(b, profile)/writes, "locked-µs/write")
		})
	}
}

// scaleLoad is how hard each node writes.
type scaleLoad struct {
	name    string
	writers int
	// pause is the mean time between an answer and the writer's next request.
	pause time.Duration
}

// scaleNodeID is as long on the wire as a real id.
func scaleNodeID(node int) uint64 { return 1<<63 + uint64(node) }

// scaleLeader returns the node that leads the range at an index. The sequencer's leads none.
func scaleLeader(index int) int { return 1 + index%(scaleNodes-1) }

func scaleBoundary(index int) []byte { return fmt.Appendf(nil, "/registry/%05d", index) }

func scaleBootstrap() *placementpb.Bootstrap {
	var boundaries [][]byte
	for i := 1; i < scaleRanges; i++ {
		boundaries = append(boundaries, scaleBoundary(i))
	}
	b := meta.NewBootstrap(testCluster, boundaries, nil)
	for i, d := range b.Ranges {
		for r := range 3 {
			d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: scaleNodeID(scaleLeader(i + r)), ReplicaId: uint64(r + 1)})
		}
	}
	for i := range scaleNodes {
		b.Nodes = append(b.Nodes, &placementpb.Node{NodeId: scaleNodeID(i), Name: fmt.Sprint("n", i), PeerUrls: []string{fmt.Sprintf("http://n%d:2380", i)}})
	}
	return b
}

// scaleGroup is the model of the meta group, in which all nodes are healthy.
type scaleGroup struct{ *clusterNode }

func (scaleGroup) Progress() (all []*rangepb.ReplicaProgress) {
	for i := range scaleVoters {
		all = append(all, &rangepb.ReplicaProgress{ReplicaId: uint64(i + 1), Leader: i == 0, Heard: true, CaughtUp: true})
	}
	return all
}

// startScaleSequencer returns the address of the sequencer.
func startScaleSequencer(b *testing.B) string {
	c := newCluster(b, 1, 0, 0)
	c.voters = scaleVoters
	n := c.nodes[0]
	var err error
	n.db, err = pebble.Open("", &pebble.Options{FS: vfs.NewMem(), Logger: quiet{}})
	check(b, err)
	n.svc, err = openService(n.db, placement.Config{Wake: n.rouse, Sequencer: sequencer.Config{
		Bootstrap: scaleBootstrap(), Config: control.Config{Replicas: 3}, NewSecret: func() []byte { return make([]byte, placementpb.TokenSecretBytes) },
	}})
	check(b, err)
	n.member = placement.NewMember(n.svc, scaleGroup{n})
	tasks := background.NewGroup(background.System{})
	n.svc.Start(tasks)

	own := newRemoteClient(scaleClient(0, direct.Link{Service: n.svc}))
	n.svc.Attach(scaleNodeID(0), own.Deliver)
	address, stopServer := serveScale(b, ServerConfig{NodeID: scaleNodeID(0), Service: n.svc})
	stop := make(chan struct{})
	var worker sync.WaitGroup
	worker.Go(func() {
		for ticks := time.Tick(scaleTick); ; {
			select {
			case <-stop:
				return
			case <-ticks:
				n.member.Tick()
			case <-n.wake:
			}
			if err := n.turn(); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.Cleanup(func() {
		stopServer()
		close(stop)
		worker.Wait()
		tasks.Stop()
		check(b, n.db.Close())
	})
	c.elect(n)
	return address
}

// scaleClient returns the configuration of a node that ignores what it is told.
func scaleClient(node int, link client.Link) client.Config {
	cfg := client.Config{
		ClusterID: testCluster, NodeID: scaleNodeID(node), FirstSession: 1, Link: link,
		Range: func(uint64, *placementpb.FromSequencer) {}, NewSession: func(_, _ uint64) {}, Cut: func(*placementpb.Cut) {},
	}
	if node < scaleVoters {
		cfg.MetaReplica, cfg.MetaTerm = uint64(node+1), func() uint64 { return 1 }
	}
	return cfg
}

// serveScale serves a node of the test cluster on loopback.
func serveScale(t testing.TB, cfg ServerConfig) (address string, stop func()) {
	cfg.ClusterID = testCluster
	g := grpc.NewServer(grpc.InitialWindowSize(scaleWindow), grpc.InitialConnWindowSize(scaleWindow), grpc.WaitForHandlers(true))
	newOpenServer(cfg).Register(g)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	go func() { _ = g.Serve(l) }() // until it is stopped
	return l.Addr().String(), g.Stop
}

// startScaleNodes starts the process of the nodes, and returns once they have warmed up. progress
// waits for scaleWrites more writes.
func startScaleNodes(b *testing.B, sequencer string, load scaleLoad) (progress func()) {
	cmd := exec.Command(os.Args[0], "-test.run=^$", "-test.bench=^BenchmarkScaleNodes$")
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s %d %d", scaleEnv, sequencer, load.writers, load.pause))
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe() // the nodes end with it
	check(b, err)
	stdout, err := cmd.StdoutPipe()
	check(b, err)
	check(b, child.Start(cmd))
	b.Cleanup(func() {
		check(b, stdin.Close())
		check(b, cmd.Wait())
	})
	lines := bufio.NewScanner(stdout)
	progress = func() {
		var said []string
		for lines.Scan() {
			if lines.Text() == scaleProgress {
				return
			}
			said = append(said, lines.Text())
		}
		b.Fatalf("the nodes have ended:\n%s", strings.Join(said, "\n"))
	}
	progress()
	progress()
	return progress
}

func startProfile(b *testing.B, path string) (stop func()) {
	f, err := os.Create(path)
	check(b, err)
	runtime.GC()
	check(b, pprof.StartCPUProfile(f))
	return func() {
		pprof.StopCPUProfile()
		check(b, f.Close())
	}
}

// lockedShare returns the share of a profile's samples that were taken under the service's lock:
// in a method of the service or its member, except where these deliver, wait or run a task.
func lockedShare(b *testing.B, profile string) float64 {
	out, err := exec.Command("go", "tool", "pprof", "-traces", profile).Output()
	check(b, err)
	var all, locked time.Duration
	for _, trace := range strings.Split(string(out), "-----------+")[1:] {
		fields := strings.Fields(trace)
		if len(fields) < 2 {
			continue
		}
		d, err := time.ParseDuration(fields[1])
		check(b, err)
		all += d
		has := func(frame string) bool { return strings.Contains(trace, frame) }
		if has("hawser/placement.(*") && !has("unlockAndDeliver") && !has("sync.(*Mutex)") && !has("control.(*Task).Run") {
			locked += d
		}
	}
	return float64(locked) / float64(max(all, 1))
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
