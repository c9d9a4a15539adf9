package crash

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// linkCut names two nodes by their distance from the sequencer's node, which is 0.
type linkCut struct {
	from, to int
	bothWays bool
}

// TestEveryNodeServesWhileALinkIsCut runs three nodes from the kind of configuration file that k3s
// writes. Each leads a range. Clients of every node put, list and watch all ranges, and see no error
// when a link is cut, while it stays cut, or when it heals.
func TestEveryNodeServesWhileALinkIsCut(t *testing.T) {
	if os.Getenv("HAWSER_CRASH_FAULTS") == "" {
		runLinkCuts(t, 2*time.Second, 0, linkCut{1, 2, true})
		return
	}
	t.Run("every link", func(t *testing.T) {
		var cuts []linkCut
		for a := range 3 {
			b := (a + 1) % 3
			cuts = append(cuts, linkCut{a, b, true}, linkCut{a, b, false}, linkCut{b, a, false})
		}
		runLinkCuts(t, time.Second, 3*time.Second, cuts...)
	})
	t.Run("the timeouts of k3s, beyond gRPC's keepalive", func(t *testing.T) {
		runLinkCuts(t, 5*time.Second, 20*time.Second, linkCut{0, 1, true})
	})
}

// runLinkCuts makes each cut in turn, and keeps it for at least hold.
func runLinkCuts(t *testing.T, election, hold time.Duration, cuts ...linkCut) {
	network, err := processes.NewNetwork(3)
	if errors.Is(err, processes.ErrNoNetwork) {
		t.Skip(err)
	}
	must(t, err)
	t.Cleanup(network.Close)
	c := processes.Run(t, k3sOptions(t, network, election))
	w := startLinkLoad(t, c)
	for _, cut := range cuts {
		w.progress()
		sequencer := slices.Index(c.Members, leader(&campaign{T: t, cluster: c})[0])
		from, to := (sequencer+cut.from)%3, (sequencer+cut.to)%3
		must(t, network.Cut(from, to))
		if cut.bothWays {
			must(t, network.Cut(to, from))
		}
		for began := time.Now(); ; {
			if w.progress(); time.Since(began) >= hold {
				break
			}
		}
		await(t, "both nodes to report a relay", func() bool { return relays(t, c.Members[from]) && relays(t, c.Members[to]) })
		must(t, errors.Join(network.Heal(from, to), network.Heal(to, from)))
		await(t, "direct routes", func() bool { return !relays(t, c.Members[from]) && !relays(t, c.Members[to]) })
		w.progress()
		t.Logf("%+v: the slowest request took %v", cut, time.Duration(w.slowest.Swap(0)).Round(time.Millisecond))
	}
	w.finish()

	// A node that starts behind a cut link serves, too.
	must(t, errors.Join(network.Cut(0, 1), network.Cut(1, 0)))
	c.Members[0].Kill()
	must(t, c.Members[0].Start())
	must(t, c.Await(within(t), c.Members...))
	await(t, "the restarted node to report a relay", func() bool { return relays(t, c.Members[0]) })
	_, err = c.Client(t, c.Members[0]).Get(within(t), "/", clientv3.WithPrefix())
	must(t, err)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const k3sMetrics = "127.0.0.1:2381"

// k3sOptions configures mutual TLS with separate authorities. Each certificate lists only its own
// node's address, so a relay must not make a peer look like another.
func k3sOptions(t *testing.T, network *processes.Network, election time.Duration) processes.Options {
	clientCA, peerCA := certificates.NewAuthority(t), certificates.NewAuthority(t)
	var issuing sync.Mutex
	security := func(ca *certificates.Authority, m *processes.Member) string {
		issuing.Lock()
		defer issuing.Unlock()
		host, _, _ := net.SplitHostPort(m.Peer)
		pair := ca.Issue(t, m.Name, func(c *x509.Certificate) { c.IPAddresses = append(c.IPAddresses, net.ParseIP(host)) })
		return fmt.Sprintf("\n  cert-file: %s\n  client-cert-auth: true\n  key-file: %s\n  trusted-ca-file: %s", pair.Cert, pair.Key, ca.File)
	}
	client := clientCA.Client(t, clientCA.Issue(t, "apiserver", nil))
	client.ServerName = "localhost"
	return processes.Options{
		Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Network: network, ClientTLS: client, PeerTLS: true,
		ConfigFile: func(m *processes.Member, all []*processes.Member, dataDir string) string {
			var members []string
			for _, other := range all {
				members = append(members, other.Name+"="+other.PeerURL())
			}
			return strings.Join([]string{
				"advertise-client-urls: " + m.ClientURL(),
				"client-transport-security:" + security(clientCA, m),
				"data-dir: " + dataDir,
				fmt.Sprint("election-timeout: ", election.Milliseconds()),
				"experimental-initial-corrupt-check: true",
				fmt.Sprint("heartbeat-interval: ", election.Milliseconds()/10),
				"initial-advertise-peer-urls: " + m.PeerURL(),
				"initial-cluster: " + strings.Join(members, ","),
				"initial-cluster-state: new",
				"listen-client-http-urls: https://127.0.0.1:2382",
				"listen-client-urls: https://127.0.0.1:2379," + m.ClientURL(),
				"listen-metrics-urls: http://" + k3sMetrics,
				"listen-peer-urls: https://127.0.0.1:2380," + m.PeerURL(),
				"log-outputs:\n- stderr",
				"logger: zap",
				"name: " + m.Name,
				"peer-transport-security:" + security(peerCA, m),
				"snapshot-count: 10000",
				"socket-options:\n  reuse-address: true\n  reuse-port: true\n",
			}, "\n")
		},
	}
}

// relays reports whether a member's metrics show a relayed peer.
func relays(t *testing.T, m *processes.Member) bool {
	t.Helper()
	client := http.Client{Timeout: tooLong, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, address string) (net.Conn, error) { return m.DialLocal(ctx, address) },
	}}
	resp, err := client.Get("http://" + k3sMetrics + "/metrics")
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(t, err)
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "hawser_peer_relayed{") && strings.HasSuffix(line, " 1\n") {
			return true
		}
	}
	return false
}

// linkLoad has, on every node, a writer for each range, a lister and a watcher.
type linkLoad struct {
	t       *testing.T
	stop    context.CancelFunc
	running sync.WaitGroup
	// counters has the successes of each writer and lister, and the events of each watcher.
	counters, events []*atomic.Int64
	puts, slowest    atomic.Int64
}

func startLinkLoad(t *testing.T, c *processes.Cluster) *linkLoad {
	prefixes := []string{"/a", "/b", "/c"}
	leadOneRangeEach(t, c, prefixes[1:])
	return loadEveryNode(t, c, prefixes)
}

func loadEveryNode(t *testing.T, c *processes.Cluster, prefixes []string) *linkLoad {
	w := &linkLoad{t: t}
	var ctx context.Context
	ctx, w.stop = context.WithCancel(t.Context())
	var clients []*clientv3.Client
	for _, m := range c.Members {
		client := c.Client(t, m)
		clients = append(clients, client)
		w.watch(m.Name, client)
	}
	t.Cleanup(func() { w.stop(); w.running.Wait() }) // before the clients close
	for i, client := range clients {
		name := c.Members[i].Name
		for _, prefix := range prefixes {
			w.repeat(ctx, "put to "+prefix+" on "+name, func(ctx context.Context) error {
				_, err := client.Put(ctx, prefix+"/"+name, "value")
				w.puts.Add(1)
				return err
			})
		}
		w.repeat(ctx, "list on "+name, func(ctx context.Context) error {
			_, err := client.Get(ctx, "/", clientv3.WithPrefix())
			return err
		})
	}
	return w
}

func leadOneRangeEach(t *testing.T, c *processes.Cluster, boundaries []string) {
	client := c.Client(t, c.Members[0])
	admin := adminpb.NewAdminClient(client.ActiveConnection())
	for _, key := range boundaries {
		_, err := admin.SplitRange(within(t), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}})
		must(t, err)
	}
	members, err := client.MemberList(within(t))
	must(t, err)
	ranges, err := admin.ListRanges(within(t), &adminpb.ListRangesRequest{})
	must(t, err)
	for i, r := range ranges.Ranges {
		await(t, "a transfer of leadership", func() bool {
			_, err := admin.TransferLeader(within(t), &adminpb.TransferLeaderRequest{RangeId: r.Desc.RangeId, NodeId: members.Members[i].ID})
			return err == nil
		})
	}
}

func (w *linkLoad) repeat(ctx context.Context, what string, request func(context.Context) error) {
	done := new(atomic.Int64)
	w.counters = append(w.counters, done)
	w.running.Go(func() {
		pace := time.NewTicker(25 * time.Millisecond)
		defer pace.Stop()
		for ; ctx.Err() == nil; <-pace.C {
			call, cancel := context.WithTimeout(w.t.Context(), tooLong)
			began := time.Now()
			err := request(call)
			cancel()
			if err != nil {
				w.t.Errorf("%s: %v", what, err)
				return
			}
			done.Add(1)
			for took, old := int64(time.Since(began)), int64(0); took > old && !w.slowest.CompareAndSwap(old, took); {
				old = w.slowest.Load()
			}
		}
	})
}

func (w *linkLoad) watch(node string, client *clientv3.Client) {
	events := new(atomic.Int64)
	w.counters, w.events = append(w.counters, events), append(w.events, events)
	responses := client.Watch(clientv3.WithRequireLeader(w.t.Context()), "/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	if first := deadline.Receive(w.t, responses); !first.Created || first.Err() != nil {
		w.t.Fatalf("watch on %s: %+v", node, first)
	}
	go func() { // ends with the test; if it ends earlier, the count of events falls behind
		for response := range responses {
			events.Add(int64(len(response.Events)))
		}
	}()
}

// progress waits until every client has had some more successes.
func (w *linkLoad) progress() {
	w.t.Helper()
	goals := make([]int64, len(w.counters))
	for i, c := range w.counters {
		goals[i] = c.Load() + 10
	}
	for i, c := range w.counters {
		await(w.t, fmt.Sprint("progress of client ", i), func() bool { return w.t.Failed() || c.Load() >= goals[i] })
	}
	if w.t.Failed() {
		w.t.FailNow()
	}
}

// finish stops the requests, and waits until each watcher has one event for each put.
func (w *linkLoad) finish() {
	w.t.Helper()
	w.stop()
	w.running.Wait()
	for _, events := range w.events {
		await(w.t, "one event for each put", func() bool { return events.Load() == w.puts.Load() })
	}
	w.t.Logf("%d puts", w.puts.Load())
}
