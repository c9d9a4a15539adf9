package sequencer

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// upgradeNode is a member as far as the cluster version is concerned.
type upgradeNode struct {
	max uint32
	// down: it hears nothing.
	down bool
	// raised: its data directory is at the next version. readOnly: it cannot get there.
	raised, readOnly bool

	session uint64
	told    *placementpb.ClusterVersion
	refused bool
	result  *placementpb.UpgradeResult
}

// upgradeCluster is a sequencer whose proposals commit at once, and nodes that note what it says.
type upgradeCluster struct {
	t     *testing.T
	seq   *Sequencer
	state *meta.State
	nodes []*upgradeNode // by id, from 1
	term  uint64
	index uint64
}

func newClusterServingAt(t *testing.T, minVersion placementpb.Version, nodes ...*upgradeNode) *upgradeCluster {
	b := meta.NewBootstrap(7, nil, []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}})
	for i := range nodes {
		if len(nodes) > 1 {
			b.Nodes = append(b.Nodes, &placementpb.Node{NodeId: uint64(i + 1), Name: fmt.Sprint("n", i+1)})
			if !nodes[i].down {
				b.Nodes[i].Incarnation = bytes.Repeat([]byte{1}, meta.IncarnationBytes) // It has started.
			}
		}
	}
	var secrets byte
	c := &upgradeCluster{t: t, state: meta.New(), nodes: nodes, seq: New(Config{Config: control.Config{WakeTasks: func() {}}, Bootstrap: b, minVersion: minVersion, NewSecret: func() []byte {
		secrets++
		return bytes.Repeat([]byte{secrets}, placementpb.TokenSecretBytes)
	}})}
	c.seq.SetVoters(true, nil)
	c.lead()
	return c
}

func (c *upgradeCluster) lead() {
	c.term++
	c.seq.Lead(c.term, c.state)
	c.settle()
	for i, n := range c.nodes {
		if !n.down {
			c.subscribe(uint64(i + 1))
		}
	}
}

func (c *upgradeCluster) send(id uint64, m *placementpb.ToSequencer) {
	m.ClusterId, m.NodeId, m.Session = 7, id, c.nodes[id-1].session
	c.seq.Receive(m)
}

func (c *upgradeCluster) subscribe(id uint64) {
	n := c.nodes[id-1]
	n.session++
	c.send(id, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Subscribe{
		Subscribe: &placementpb.Subscribe{MaxVersion: max(n.max, 1), RevokesLeases: id == 1 || c.state.Members().Get(id) != nil}}})
	c.settle()
}

func (c *upgradeCluster) settle() {
	for out := c.seq.Ready(); !out.Empty(); out = c.seq.Ready() {
		proposals := append([]*placementpb.MetaCommand(nil), out.Proposals...)
		for _, e := range append([]Envelope(nil), out.Messages...) {
			c.deliver(e.NodeID, e.Message)
		}
		for _, cmd := range proposals {
			c.index++
			if _, err := c.state.Apply(c.index, c.term, cmd); err != nil {
				c.t.Fatal(err)
			}
			c.seq.Applied(c.index, cmd)
		}
	}
}

func (c *upgradeCluster) deliver(id uint64, m *placementpb.FromSequencer) {
	n := c.nodes[id-1]
	if n.down {
		return
	}
	n.refused = m.GetNode().GetRefused()
	if r := m.GetUpgrade(); r != nil {
		n.result = r
		if !r.Refused && n.told == nil {
			c.t.Errorf("node %d hears of success before the cut with the version", id)
		}
	}
	if v := m.GetCut().GetClusterVersion(); v != nil {
		n.told = v
	}
	if step := m.GetCut().GetUpgrade(); step != nil {
		n.raised = n.raised || step.Prepare != 0 && !n.readOnly
		report := &placementpb.VersionReport{Attempt: step.Attempt, StoredVersion: uint32(placementpb.MinVersion)}
		if n.raised {
			report.StoredVersion = uint32(placementpb.MaxVersion)
		}
		c.send(id, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_VersionReport{VersionReport: report}})
	}
}

func TestUpgradeRequestSucceedsUpToTheCommittedVersion(t *testing.T) {
	c := newClusterServingAt(t, placementpb.MaxVersion, current(), current())
	for version := range placementpb.MaxVersion + 2 {
		c.send(2, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Upgrade{Upgrade: &placementpb.UpgradeRequest{Id: uint64(version), Version: uint32(version)}}})
		c.settle()
		if r := c.nodes[1].result; r.GetId() != uint64(version) || r.Refused != (version > placementpb.MaxVersion) {
			t.Errorf("version %d: result %v", version, r)
		}
	}
}

func TestOldProxyThatConnectsDuringTheRaiseLosesItsSession(t *testing.T) {
	c := newClusterServingAt(t, 6, current(), current())
	proxy := &upgradeNode{max: 6, session: 1}
	c.nodes = append(c.nodes, proxy)
	c.seq.cfg.minVersion, c.term = placementpb.MinVersion, c.term+1
	c.seq.Lead(c.term, c.state)
	c.subscribe(3)
	if !c.seq.sessions.get(3).ended || proxy.told != nil {
		t.Errorf("the proxy keeps its session, at version %d", proxy.told.Number())
	}
	if c.subscribe(3); !proxy.refused {
		t.Error("the proxy gets a new session")
	}
}

func TestOldReleaseGetsNoSessionAfterTheRaise(t *testing.T) {
	c := newClusterServingAt(t, placementpb.MinVersion, current(), current(), &upgradeNode{max: 6, down: true})
	old := c.nodes[2]
	old.down = false
	c.subscribe(3)
	if !old.refused || old.told != nil {
		t.Errorf("refused: %t; told of the version: %t", old.refused, old.told != nil)
	}
}

func TestTokenSecretIsRotatedAndOutlivesTheSequencer(t *testing.T) {
	c := newClusterServingAt(t, placementpb.MinVersion, current(), current())
	first := c.nodes[1].told.TokenSecret
	c.seq.version.rotateSecret()
	c.settle()
	second := c.nodes[1].told.TokenSecret
	if len(first) == 0 || bytes.Equal(first, second) {
		t.Fatal("the secret has not changed")
	}
	c.nodes[1].told = nil
	c.lead()
	if !bytes.Equal(c.nodes[1].told.GetTokenSecret(), second) {
		t.Error("the next sequencer has another secret")
	}
}

func current() *upgradeNode {
	return &upgradeNode{max: uint32(placementpb.MaxVersion)}
}

// The sequencer needs no member's consent, and keeps the token secret.
func TestSequencerCommitsTheVersionBeforeItServes(t *testing.T) {
	for from := range uint32(6) {
		c := newClusterServingAt(t, placementpb.Version(from+1), &upgradeNode{max: from + 1}, &upgradeNode{max: from + 1})
		secret := c.state.VersionRecord().GetTokenSecret()
		c.nodes[0], c.nodes[1].down = current(), true
		c.seq.cfg.minVersion, c.term = placementpb.MinVersion, c.term+1
		c.seq.Lead(c.term, c.state)
		out := c.seq.Ready()
		if got := out.Proposals[0].GetClusterVersion(); got.Number() != placementpb.MinVersion || c.seq.Serving() {
			t.Fatalf("from version %d, the first entry is %v", from+1, out.Proposals[0])
		}
		c.lead() // That entry is lost, so the successor proposes it again.
		if told := c.nodes[0].told; told.Number() != placementpb.MinVersion || secret != nil && !bytes.Equal(told.TokenSecret, secret) {
			t.Errorf("from version %d, the first cut has version %d, or another secret", from+1, told.Number())
		}
	}
}
