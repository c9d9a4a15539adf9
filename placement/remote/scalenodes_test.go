package remote

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// scaleEnv has the sequencer's address, the writers of each node and their pause.
	scaleEnv = "HAWSER_SCALE_NODES"
	// scaleProgress is the line that the nodes print after every scaleWrites writes.
	scaleProgress = "written"

	// A query comes with every second write, and a keep-alive with every tenth.
	writesPerQuery     = 2
	writesPerKeepAlive = 10
	// Every fifth node has watchers, of a hundredth of the keyspace.
	nodesPerWatcher = 5
)

// BenchmarkScaleNodes is the second process of BenchmarkHundredNodes.
func BenchmarkScaleNodes(b *testing.B) {
	addresses := make([]string, scaleVoters)
	var load scaleLoad
	if _, err := fmt.Sscan(os.Getenv(scaleEnv), &addresses[0], &load.writers, &load.pause); err != nil {
		b.Skip("BenchmarkHundredNodes starts it")
	}
	for i := 1; i < scaleVoters; i++ {
		addresses[i], _ = serveScale(b, ServerConfig{NodeID: scaleNodeID(i), Service: &scaleWitness{id: scaleNodeID(i)}})
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // until the benchmark closes it, or dies
		os.Exit(0)
	}()
	var nodes []*scaleNode
	for i := 1; i < scaleNodes; i++ {
		nodes = append(nodes, connectScaleNode(b, i, addresses))
	}
	var ready sync.WaitGroup
	for _, n := range nodes {
		ready.Go(n.prepare)
	}
	ready.Wait()
	var written atomic.Int64
	for _, n := range nodes {
		for w := range load.writers {
			go n.write(w, load, &written)
		}
	}
	select {}
}

// scaleWitness is the placement service of a voter that follows the first sequencer.
type scaleWitness struct {
	client.Link
	id    uint64
	nodes sync.Map
}

func (w *scaleWitness) Attach(node uint64, deliver func(*placementpb.FromSequencer)) (detach func()) {
	w.nodes.Store(node, deliver)
	return func() {}
}

func (w *scaleWitness) ReceiveAll(batch []*placementpb.ToSequencer) {
	for _, m := range batch {
		w.Receive(m)
	}
}

func (w *scaleWitness) Receive(m *placementpb.ToSequencer) {
	deliver, _ := w.nodes.Load(m.NodeId)
	deliver.(func(*placementpb.FromSequencer))(&placementpb.FromSequencer{ClusterId: testCluster, Session: m.Session,
		Body: &placementpb.FromSequencer_Witness{Witness: &placementpb.Witness{NodeId: w.id, Epoch: 1, Probe: m.Probe}}})
}

// scaleNode leads its share of the ranges and has one lease. Any rejection ends the process.
type scaleNode struct {
	index  int
	client *client.Client
	// upgraded is closed when the cluster has the newest version.
	upgraded chan struct{}
	ranges   []uint64
	// answers has a channel for each of ranges.
	answers map[uint64]chan struct{}
}

func connectScaleNode(b *testing.B, index int, voters []string) *scaleNode {
	n := &scaleNode{index: index, upgraded: make(chan struct{}), answers: map[uint64]chan struct{}{}}
	for i := range scaleRanges {
		if id := uint64(i + 1); scaleLeader(i) == index {
			n.ranges, n.answers[id] = append(n.ranges, id), make(chan struct{}, 1)
		}
	}
	conns := map[uint64]grpc.ClientConnInterface{}
	lc := LinkConfig{Logger: zap.NewNop(), ClusterID: testCluster, NodeID: scaleNodeID(index), Conn: func(id uint64) (grpc.ClientConnInterface, error) { return conns[id], nil }}
	for i, address := range voters {
		if i != index {
			conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithInitialWindowSize(scaleWindow), grpc.WithInitialConnWindowSize(scaleWindow))
			check(b, err)
			conns[scaleNodeID(i)], lc.Others = conn, append(lc.Others, scaleNodeID(i))
		}
	}
	link := NewLink(lc)
	cfg := scaleClient(index, link)
	upgraded := sync.OnceFunc(func() { close(n.upgraded) })
	cfg.Cut = func(c *placementpb.Cut) {
		if c.ClusterVersion.Number() >= placementpb.MinVersion {
			upgraded()
		}
	}
	cfg.Range = func(id uint64, m *placementpb.FromSequencer) {
		if m.GetGrant() != nil || m.GetRegistered() != nil {
			accepted(m.GetGrant().GetRefused() || m.GetRegistered().GetRefused(), m, nil)
			n.answers[id] <- struct{}{}
		}
	}
	n.client = newRemoteClient(cfg)
	link.Begin(n.client)
	return n
}

func accepted(refused bool, answer fmt.Stringer, err error) {
	if refused || err != nil {
		panic(fmt.Sprint(answer, err))
	}
}

func (n *scaleNode) lease() int64 { return int64(n.index) }

// prepare registers the node's ranges, is granted its lease, and says which cuts it needs.
func (n *scaleNode) prepare() {
	<-n.upgraded
	for _, id := range n.ranges {
		n.client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: &placementpb.Register{RangeId: id, Epoch: 1, Term: 1}}})
	}
	for _, id := range n.ranges {
		<-n.answers[id]
	}
	granted := make(chan struct{})
	n.client.GrantLease("", 0, n.lease(), 3600, func(a *placementpb.LeaseAnswer, err error) {
		accepted(a.GetRefused(), a, err)
		close(granted)
	})
	<-granted
	watches := n.index%nodesPerWatcher == 0
	n.client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_CutPace{CutPace: &placementpb.CutPace{Relaxed: !watches}}})
	scope := &placementpb.CutScope{Partial: true}
	for i := 0; watches && i < scaleRanges/scaleNodes; i++ {
		scope.Ranges = append(scope.Ranges, uint64(n.index*scaleRanges/scaleNodes+i+1))
	}
	n.client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_CutScope{CutScope: scope}})
}

// write asks for one revision after the other, each in another of the writer's own ranges.
func (n *scaleNode) write(writer int, load scaleLoad, written *atomic.Int64) {
	// Each writer has a pace of its own, so that they do not come in step.
	pace := time.Tick(load.pause/2 + rand.N(load.pause+1))
	for seq := uint64(1); ; seq++ {
		if pace != nil {
			<-pace
		}
		id := n.ranges[writer+load.writers*rand.N(len(n.ranges)/load.writers)]
		n.client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{
			Grant: &placementpb.GrantRequest{RangeId: id, Epoch: 1, Term: 1, Seq: seq, Count: 1}}})
		if seq%writesPerQuery == 0 {
			n.client.Query(0, []*placementpb.RangeEpoch{{RangeId: 1 + rand.Uint64N(scaleRanges), Epoch: 1}},
				func(a *placementpb.QueryAnswer, err error) { accepted(a.GetRefused(), a, err) })
		}
		if seq%writesPerKeepAlive == 0 {
			n.client.KeepLeaseAlive(n.lease(), func(a *placementpb.LeaseAnswer, err error) { accepted(a.GetRefused(), a, err) })
		}
		<-n.answers[id]
		if written.Add(1)%scaleWrites == 0 {
			fmt.Println(scaleProgress)
		}
	}
}
