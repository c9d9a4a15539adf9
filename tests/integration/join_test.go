package integration

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/delay"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// podSet is nodes with one template of flags, whose --join lists the first three.
type podSet struct {
	*testcluster.Cluster
	t *testing.T
	// probes are the addresses of the metrics listeners.
	probes []string
	logs   *observer.ObservedLogs
}

func mustURL(text string) []url.URL {
	u, err := url.Parse(text)
	if err != nil {
		panic(err)
	}
	return []url.URL{*u}
}

// newPodSet returns nodes that do not run yet. peerURLs replace their Unix sockets, if given.
func newPodSet(t *testing.T, size int, opt testcluster.Options, peerURLs ...string) *podSet {
	core, logs := observer.New(zap.InfoLevel)
	opt.Logger = zap.New(core)
	s := &podSet{Cluster: testcluster.NewCluster(t, size, opt), t: t, logs: logs}
	for i := len(peerURLs); i < size; i++ {
		peerURLs = append(peerURLs, s.PeerURL(i))
	}
	for i, n := range s.Nodes {
		probe := ports.Loopback(t)
		s.probes = append(s.probes, probe)
		n.Reconfigure(func(c *config.Config) {
			c.InitialCluster, c.InitialClusterToken, c.AcceptJoins, c.Join = "", "secret", true, nil
			for _, seed := range peerURLs[:min(size, 3)] {
				c.Join = append(c.Join, mustURL(seed)...)
			}
			c.ListenPeerURLs, c.InitialAdvertisePeerURLs, c.ListenMetricsURLs = mustURL(peerURLs[i]), mustURL(peerURLs[i]), mustURL("http://"+probe)
			c.HeartbeatInterval, c.ElectionTimeout = 25*time.Millisecond, 400*time.Millisecond
		})
	}
	return s
}

// launch begins a start. The result waits for it, or with abort gives it up.
func (s *podSet) launch(i int) (wait func(abort bool) error) {
	ctx, cancel := context.WithCancel(deadline.Context(s.t))
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = s.Nodes[i].TryRestartUntil(ctx)
	}()
	wait = func(abort bool) error {
		if abort {
			cancel()
		}
		<-done
		return err
	}
	s.t.Cleanup(func() { _ = wait(true) })
	return wait
}

func (s *podSet) start(indexes ...int) {
	s.t.Helper()
	var waits []func(bool) error
	for _, i := range indexes {
		waits = append(waits, s.launch(i))
	}
	for _, wait := range waits {
		if err := wait(false); err != nil {
			s.t.Fatalf("%v; the log: %v", err, s.logs.FilterLevelExact(zap.WarnLevel).All())
		}
	}
}

func (s *podSet) probe(i int, path string) (code int, body string) {
	client := http.Client{Timeout: deadline.Limit, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + s.probes[i] + path)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

// awaitReason waits until a node is alive, and gives a reason for not being ready.
func (s *podSet) awaitReason(i int, reason string) {
	s.t.Helper()
	var code int
	var body string
	testcluster.Wait(s.t, func() string { return fmt.Sprintf("%q in %d %q", reason, code, body) }, func() bool {
		code, body = s.probe(i, "/readyz")
		return code == http.StatusServiceUnavailable && strings.Contains(body, reason)
	})
	if code, body := s.probe(i, "/livez"); code != http.StatusOK {
		s.t.Errorf("/livez: %d %s", code, body)
	}
}

func (s *podSet) core(i int) *node.Core { return s.Nodes[i].Inside().Core() }

// awaitVoters waits until the running nodes are exactly the members, and all vote.
func (s *podSet) awaitVoters() {
	s.t.Helper()
	running := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *testcluster.Node) bool { return n.Inside() == nil })
	var list *placementpb.NodeList
	testcluster.Wait(s.t, func() string { return fmt.Sprint(len(running), " voters in ", list) }, func() bool {
		for _, n := range running {
			list = n.Inside().Core().Members.List()
			for _, other := range running {
				if m := list.Get(other.Inside().Core().NodeID); len(list.Nodes) != len(running) || !m.Started() || m.Role != 0 || m.AutoPromote {
					return false
				}
			}
		}
		return true
	})
}

// retry repeats a call that a change of leaders may fail.
func (s *podSet) retry(call func(context.Context) error) {
	s.t.Helper()
	var err error
	testcluster.Wait(s.t, func() string { return err.Error() }, func() bool { err = call(deadline.Context(s.t)); return err == nil })
}

func (s *podSet) put(i int) {
	c := s.Nodes[i].Client()
	s.retry(func(ctx context.Context) error { _, err := c.Put(ctx, "k", "v"); return err })
}

func (s *podSet) wantData(i int) {
	s.t.Helper()
	c := s.Nodes[i].Client()
	s.retry(func(ctx context.Context) error {
		resp, err := c.Get(ctx, "k")
		if err == nil && resp.Count != 1 {
			s.t.Errorf("node %d serves a cluster without the key", i)
		}
		return err
	})
}

func (s *podSet) lose(indexes ...int) {
	for _, i := range indexes {
		s.Nodes[i].Kill()
		s.Nodes[i].Lose()
	}
}

func TestJoinBootstrapsGrowsAndTakesRemovedMembersBack(t *testing.T) {
	t.Parallel()
	s := newPodSet(t, 5, testcluster.Options{})
	s.start(0, 1, 2, 3, 4)
	s.awaitVoters()
	s.put(4)
	c := s.Nodes[0].Client()
	for _, i := range []int{3, 4} {
		id := s.core(i).NodeID
		s.retry(func(ctx context.Context) error {
			if _, err := c.MemberRemove(ctx, id); !s.core(0).Members.List().Removed(id) {
				return fmt.Errorf("not removed: %v", err)
			}
			return nil
		})
		deadline.Receive(t, s.Nodes[i].Inside().Err())
		s.Nodes[i].Abandon()
	}
	s.Nodes[4].Lose()
	s.start(3, 4)
	s.awaitVoters()
	if _, err := os.Stat(filepath.Join(s.Nodes[3].Dir(), "before-rejoin", "engine")); err != nil {
		t.Errorf("the removed member's data: %v", err)
	}
	id := s.core(3).NodeID
	s.Each((*testcluster.Node).Kill)
	s.start(0, 1, 2, 3, 4)
	if s.wantData(3); s.core(3).NodeID != id {
		t.Error("a restart changed the member's id")
	}
}

func TestJoinReplacesTheFirstNodeOverDelayedLinks(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	var advertised, listening []string
	for range 3 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		behind := ports.Loopback(t)
		go delay.Forward(t.Context(), l, func() (net.Conn, error) { return net.Dial("tcp", behind) }, 20*time.Millisecond)
		advertised, listening = append(advertised, "http://"+l.Addr().String()), append(listening, "http://"+behind)
	}
	s := newPodSet(t, 3, testcluster.Options{}, advertised...)
	for i, n := range s.Nodes {
		n.Reconfigure(func(c *config.Config) { c.ListenPeerURLs = mustURL(listening[i]) })
	}
	s.start(0, 1, 2)
	s.awaitVoters()
	s.put(0)
	first := slices.Index(advertised, slices.Min(advertised))
	second, third := (first+1)%3, (first+2)%3
	s.lose(first)
	s.Nodes[second].Kill()
	s.Nodes[third].Kill()
	joined := s.launch(first)
	s.awaitReason(first, "needs every node of --join")
	restarted := s.launch(second)
	s.awaitReason(first, "it has no quorum")
	s.start(third)
	for _, wait := range []func(bool) error{restarted, joined} {
		if err := wait(false); err != nil {
			t.Fatal(err)
		}
	}
	s.awaitVoters()
	s.wantData(first)
}

func TestJoinFoundsNoClusterBesideASurvivorThatItDoesNotList(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	s := newPodSet(t, 4, testcluster.Options{})
	s.start(0, 1, 2, 3)
	s.awaitVoters()
	old := s.core(3).ClusterID
	s.lose(0, 1, 2)
	waits := []func(bool) error{s.launch(0), s.launch(1), s.launch(2)}
	s.awaitReason(0, "a member of an existing cluster is in contact")
	s.lose(3)
	for _, wait := range waits {
		if err := wait(false); err != nil {
			t.Fatal(err)
		}
	}
	if s.core(0).ClusterID == old {
		t.Error("the new cluster has the id of the lost one")
	}
}

// The cluster may have moved to other members, which do not dial removed ones.
func TestJoinFoundsNoClusterWithRemovedMembers(t *testing.T) {
	t.Parallel()
	s := newPodSet(t, 2, testcluster.Options{})
	s.start(0, 1)
	s.Each((*testcluster.Node).Kill)
	s.Nodes[0].Lose()
	if _, err := engine.Retire(vfs.Default, s.Nodes[1].Dir()); err != nil {
		t.Fatal(err)
	}
	s.launch(0)
	s.launch(1)
	s.awaitReason(0, "it was removed from a cluster")
}

// --initial-cluster gives the same ids each time, so the new cluster takes the old data for an impostor.
func TestJoinLeavesTheDataOfAnEarlierClusterInPlace(t *testing.T) {
	t.Parallel()
	s := newPodSet(t, 3, testcluster.Options{})
	var members []string
	for i, n := range s.Nodes {
		n.Reconfigure(func(c *config.Config) { c.Name = fmt.Sprint("n", i) })
		members = append(members, fmt.Sprintf("n%d=%s", i, s.PeerURL(i)))
	}
	for _, n := range s.Nodes {
		n.Reconfigure(func(c *config.Config) { c.Join, c.InitialCluster = nil, strings.Join(members, ",") })
	}
	s.start(0, 1, 2)
	dir, saved := s.Nodes[0].Dir(), filepath.Join(testcluster.Dir(t), "saved")
	s.retry(func(context.Context) error {
		if !s.core(0).Admission.OnRecord() {
			return errors.New("not on record")
		}
		return nil
	})
	s.put(0)
	if err := errors.Join(s.Nodes[0].Inside().Close(deadline.Context(t)), os.Rename(dir, saved)); err != nil {
		t.Fatal(err)
	}
	s.Nodes[0].Abandon()
	s.lose(1, 2)
	s.start(0, 1, 2)
	s.awaitVoters()
	s.lose(0)
	if err := os.Rename(saved, dir); err != nil {
		t.Fatal(err)
	}
	s.Nodes[0].Reconfigure(func(c *config.Config) { c.Join, c.InitialCluster = mustURL(s.PeerURL(1)), "" })
	if err := s.launch(0)(false); err == nil || !strings.Contains(err.Error(), "may be the only copy") || engine.HasRetired(vfs.Default, dir) {
		t.Fatalf("error %v, moved aside: %t", err, engine.HasRetired(vfs.Default, dir))
	}
}

func TestJoinReplacesNeitherALiveMemberNorTheOnlyReplica(t *testing.T) {
	t.Parallel()
	s := newPodSet(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 1 }})
	s.start(0, 1, 2)
	s.awaitVoters()
	// Only a member that the door cannot reach would come this far.
	s.retry(func(context.Context) error {
		results := make(chan *placementpb.MemberResult, 1)
		s.core(0).Client.Member(&placementpb.MemberRequest{
			Action: placementpb.MemberRequest_ACTION_REPLACE, NodeId: s.core(0).Meta.Leader(), Successor: 1, Permit: placementpb.Unchecked,
		}, func(r *placementpb.MemberResult, _ error) { results <- r })
		if r := deadline.Receive(t, results); r.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_MEMBER_ALIVE {
			return fmt.Errorf("replacing the sequencer's node: %v", r)
		}
		return nil
	})
	holder := slices.IndexFunc(s.Nodes, func(n *testcluster.Node) bool {
		return n.Inside().Core().NodeID == s.core(0).Router.Directory().All()[0].Replicas[0].NodeId
	})
	s.lose(holder)
	s.launch(holder)
	s.awaitReason(holder, "which has lost its quorum, and may have the only copy")
}

func TestJoinRefusesAnotherMembersData(t *testing.T) {
	t.Parallel()
	s := newPodSet(t, 3, testcluster.Options{})
	s.start(0, 1, 2)
	s.awaitVoters()
	s.put(0)
	if _, err := os.Stat(filepath.Join(s.Nodes[1].Dir(), "PROMISE")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a member has kept its promise: %v", err)
	}
	swap := func() {
		a, b, aside := s.Nodes[1].Dir(), s.Nodes[2].Dir(), filepath.Join(testcluster.Dir(t), "aside")
		if err := errors.Join(os.Rename(a, aside), os.Rename(b, a), os.Rename(aside, b)); err != nil {
			t.Fatal(err)
		}
	}
	s.Nodes[1].Close()
	s.Nodes[2].Close()
	swap()
	for _, i := range []int{1, 2} {
		if err := s.launch(i)(false); err == nil || !strings.Contains(err.Error(), "this is the data of member") {
			t.Fatalf("node %d: %v", i, err)
		}
	}
	swap()
	s.start(1, 2)
	s.wantData(1)
}

func TestJoinGrowsAClusterWhoseMinorityStaysDown(t *testing.T) {
	t.Parallel()
	s := newPodSet(t, 4, testcluster.Options{})
	s.start(0, 1, 2)
	s.awaitVoters()
	s.put(0)
	s.Nodes[2].Kill()
	s.start(3)
	testcluster.Wait(t, func() string { return "the promotion" }, func() bool { return !s.core(3).Members.IsLearner() })
	s.wantData(3)
}

func TestJoinRefusals(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		reason         string
		member, joiner func(*config.Config)
	}{
		{reason: "does not run with --accept-joins", member: func(c *config.Config) { c.AcceptJoins, c.AcceptProxies = false, true }},
		{reason: "another --initial-cluster-token", joiner: func(c *config.Config) { c.InitialClusterToken = "other" }},
		{reason: "--max-learners", member: func(c *config.Config) { c.MaxLearners = config.NoLearners }},
		{reason: "cannot reach this node", joiner: func(c *config.Config) {
			c.InitialAdvertisePeerURLs = mustURL(c.ListenPeerURLs[0].String() + "-nobody")
		}},
		{reason: "is alive at", joiner: func(c *config.Config) {
			c.InitialAdvertisePeerURLs, c.Join = c.Join[:1], mustURL("unix:///."+c.Join[0].Path)
		}},
	} {
		t.Run(c.reason, func(t *testing.T) {
			t.Parallel()
			s := newSinglePod(t, testcluster.Options{})
			for i, change := range []func(*config.Config){c.member, c.joiner} {
				if change != nil {
					s.Nodes[i].Reconfigure(change)
				}
			}
			s.start(0)
			s.launch(1)
			s.awaitReason(1, c.reason)
			if members := s.core(0).Members.Known(); len(members) != 1 {
				t.Errorf("members: %v", members)
			}
		})
	}
}

func TestJoinNamesAClientURL(t *testing.T) {
	t.Parallel()
	s := newSinglePod(t, testcluster.Options{})
	s.start(0)
	s.Nodes[1].Reconfigure(func(c *config.Config) { c.Join = mustURL("http://" + s.Nodes[0].Inside().ClientAddr()) })
	s.launch(1)
	s.awaitReason(1, "it is a client URL")
}

// newSinglePod returns a node without --join, and one that would join it.
func newSinglePod(t *testing.T, opt testcluster.Options, peerURLs ...string) *podSet {
	s := newPodSet(t, 2, opt, peerURLs...)
	s.Nodes[0].Reconfigure(func(c *config.Config) { c.Join = nil })
	return s
}

func TestJoinChecksTheCertificate(t *testing.T) {
	t.Parallel()
	ca := certificates.NewAuthority(t)
	s := newSinglePod(t, testcluster.Options{}, "https://"+ports.Loopback(t), "https://"+ports.Loopback(t))
	use := func(i int, pair certificates.Pair) {
		s.Nodes[i].Reconfigure(func(c *config.Config) {
			c.PeerTLS.CertFile, c.PeerTLS.KeyFile, c.PeerTLS.TrustedCAFile, c.PeerTLS.ClientCertAuth = pair.Cert, pair.Key, ca.File, true
		})
	}
	use(0, ca.Issue(t, "member", nil))
	s.start(0)
	for reason, pair := range map[string]certificates.Pair{
		"--peer-* TLS flags":     certificates.NewAuthority(t).Issue(t, "stranger", nil),
		"cannot reach this node": ca.Issue(t, "elsewhere", func(c *x509.Certificate) { c.IPAddresses, c.DNSNames = nil, nil }),
	} {
		use(1, pair)
		wait := s.launch(1)
		s.awaitReason(1, reason)
		if wait(true) == nil {
			t.Fatal("the node has joined")
		}
	}
	// The certificate and the token are the credentials, whatever the users are.
	enableRoot(t, s.Nodes[0].Client())
	use(1, ca.Issue(t, "joiner", nil))
	s.start(1)
	s.awaitVoters()
}

func TestJoinLeavesAnOperatorsLearnerALearner(t *testing.T) {
	t.Parallel()
	s := newSinglePod(t, testcluster.Options{})
	s.start(0)
	c := s.Nodes[0].Client()
	added, err := c.MemberAddAsLearner(deadline.Context(t), []string{s.PeerURL(1)})
	if err != nil {
		t.Fatal(err)
	}
	for _, replaced := range []bool{false, true} {
		if replaced {
			s.lose(1)
		}
		s.start(1)
		m := s.core(1).Members.List().Get(s.core(1).NodeID)
		if (m.NodeId != added.Member.ID) != replaced || !m.Role.IsLearner() || m.AutoPromote {
			t.Fatalf("replaced %t: %v was added, and the node is %v", replaced, added.Member, m)
		}
	}
	// This fails for a member that the sequencer has promoted.
	s.retry(func(ctx context.Context) error { _, err := c.MemberPromote(ctx, s.core(1).NodeID); return err })
}

func TestDiscoveryServiceBootstrapsACluster(t *testing.T) {
	t.Parallel()
	service := testcluster.Start(t, testcluster.Options{})
	c, ctx := service.Client(), deadline.Context(t)
	s := newPodSet(t, 4, testcluster.Options{})
	discover := func(password string) {
		for _, n := range s.Nodes {
			n.Reconfigure(func(c *config.Config) {
				c.Join, c.Discovery = nil, config.Discovery{Endpoints: []string{service.Inside().ClientAddr()}, Token: "t", User: "root:" + password}
			})
		}
	}
	fails := func(i int, want string) {
		t.Helper()
		if err := s.launch(i)(false); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("got %v, want %q", err, want)
		}
	}
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	discover("pw")
	fails(0, "size key not found")
	check(c.Put(ctx, "/_etcd/registry/t/_config/size", "three"))
	fails(0, "size key is bad")
	check(c.Put(ctx, "/_etcd/registry/t/_config/size", "3"))
	s.start(0, 1, 2)
	s.awaitVoters()
	resp, err := pb.NewKVClient(c.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: fmt.Appendf(nil, "/_etcd/registry/t/members/%x", s.core(0).NodeID)})
	if err != nil || resp.Count != 1 || string(resp.Kvs[0].Value) != "n1="+s.PeerURL(0) {
		t.Fatalf("registration: %v, %v", resp, err)
	}
	enableRoot(t, c)
	fails(3, "cluster is full")
	discover("wrong")
	fails(3, "authentication failed")
	// A node with data does not ask.
	s.Nodes[0].Kill()
	s.start(0)
}

// enableRoot turns authentication on, with the password "pw".
func enableRoot(t *testing.T, c *clientv3.Client) {
	t.Helper()
	ctx := deadline.Context(t)
	_, added := c.UserAdd(ctx, "root", "pw")
	_, granted := c.UserGrantRole(ctx, "root", "root")
	_, enabled := c.AuthEnable(ctx)
	if err := errors.Join(added, granted, enabled); err != nil {
		t.Fatal(err)
	}
}

// srvRecords are the addresses of the service etcd-server-a in the domain x.test.
type srvRecords []netip.AddrPort

func (r srvRecords) LookupSRV(_ context.Context, service, _, name string) (_ string, records []*net.SRV, _ error) {
	if service != "etcd-server-a" || name != "x.test" {
		return "", nil, &net.DNSError{IsNotFound: true}
	}
	for _, address := range r {
		records = append(records, &net.SRV{Target: address.Addr().String() + ".", Port: address.Port()})
	}
	return "", records, nil
}

func (srvRecords) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	return nil, errors.ErrUnsupported
}

func TestDiscoverySRVBootstrapsACluster(t *testing.T) {
	t.Parallel()
	records := srvRecords{netip.MustParseAddrPort(ports.Loopback(t)), netip.MustParseAddrPort(ports.Loopback(t))}
	started := make(chan *node.Node, len(records))
	for i, address := range records {
		peer := mustURL("http://" + address.String())
		cfg := node.Config{Logger: zap.NewNop(), TestHooks: node.TestHooks{SRVResolver: &records}, Config: config.Config{
			Name: fmt.Sprint("n", i), DataDir: testcluster.Dir(t), ListenClientURLs: mustURL("http://127.0.0.1:0"),
			ListenPeerURLs: peer, InitialAdvertisePeerURLs: peer, Discovery: config.Discovery{SRV: "x.test", SRVName: "a"},
		}}
		go func() {
			n, err := node.Start(deadline.Context(t), cfg)
			if err != nil {
				t.Error(err)
			}
			started <- n
		}()
	}
	for range records {
		if n := <-started; n != nil {
			t.Cleanup(func() { _ = n.Kill() })
			if m := n.Core().Members.Known(); len(m) != len(records) {
				t.Errorf("members: %v", m)
			}
		}
	}
}
