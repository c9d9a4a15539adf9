package sequencer

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// upgradeNode is a member as far as the cluster version is concerned.
type upgradeNode struct {
	max, stored uint32
	// down: it hears nothing. readOnly: it cannot raise its data directory.
	down, readOnly bool

	session uint64
	told    *placementpb.ClusterVersion
	refused bool
	result  *placementpb.UpgradeResult
}

// upgradeCluster is a sequencer whose proposals commit at once, and nodes that answer its cuts.
type upgradeCluster struct {
	t     *testing.T
	seq   *Sequencer
	state *meta.State
	nodes []*upgradeNode // by id, from 1
	term  uint64
	index uint64
}

func upgraded() *upgradeNode { return &upgradeNode{max: 2, stored: 1} }

// newUpgradeCluster returns a cluster that serves at any version, so that low ones can stand for a later upgrade.
func newUpgradeCluster(t *testing.T, nodes ...*upgradeNode) *upgradeCluster {
	return newClusterServingAt(t, 1, nodes...)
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
	c := &upgradeCluster{t: t, state: meta.New(), nodes: nodes, seq: New(Config{Bootstrap: b, minVersion: minVersion, NewSecret: func() []byte {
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
		Subscribe: &placementpb.Subscribe{MaxVersion: max(n.max, 1), StoredVersion: max(n.stored, 1), RevokesLeases: id == 1 || c.state.Nodes().Get(id) != nil}}})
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
		if !r.Refused && n.told.Number() < 2 {
			c.t.Errorf("node %d hears of success before the cut with the version", id)
		}
	}
	if v := m.GetCut().GetClusterVersion(); v != nil {
		n.told = v
	}
	if step := m.GetCut().GetUpgrade(); step != nil && n.max >= 2 {
		if !n.readOnly {
			n.stored = max(n.stored, step.Prepare)
		}
		c.send(id, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_VersionReport{
			VersionReport: &placementpb.VersionReport{Attempt: step.Attempt, StoredVersion: max(n.stored, 1)}}})
	}
}

func (c *upgradeCluster) require() string { return c.raise(2) }

// raise repeats the request once a tick, and returns "ok" or the blockers.
func (c *upgradeCluster) raise(version placementpb.Version) string {
	for range 100 {
		result := c.seq.control.Upgrade.Ask(&placementpb.UpgradeRequest{Version: uint32(version)})
		c.settle()
		if !result.Refused {
			return "ok"
		}
		if blockers := result.Blockers; len(blockers) > 0 {
			var names []string
			for _, b := range blockers {
				names = append(names, b.Name+" "+strings.TrimPrefix(b.Obstacle.String(), "UPGRADE_OBSTACLE_"))
			}
			return strings.Join(names, ", ")
		}
		c.seq.Tick()
	}
	return "no end"
}

// want checks the committed version and those of the data directories.
func (c *upgradeCluster) want(want string) {
	c.t.Helper()
	var stored []placementpb.Version
	for _, n := range c.nodes {
		stored = append(stored, placementpb.Version(max(n.stored, 1)))
	}
	if got := fmt.Sprint(c.state.Version(), stored); got != want {
		c.t.Errorf("version and directories are %s, want %s", got, want)
	}
}

func TestRequireVersion(t *testing.T) {
	for _, tc := range []struct {
		name          string
		others        []*upgradeNode
		answer, after string
	}{
		{"all support it", []*upgradeNode{upgraded(), upgraded()}, "ok", "2 [2 2 2]"},
		{"alone", nil, "ok", "2 [2]"},
		{"old releases", []*upgradeNode{{}, {}}, "n2 OLD_RELEASE, n3 OLD_RELEASE", "1 [1 1 1]"},
		{"a dead member", []*upgradeNode{upgraded(), {down: true}}, "n3 UNREACHABLE", "1 [1 1 1]"},
		{"another is old", []*upgradeNode{{}, {down: true}}, "n2 OLD_RELEASE", "1 [1 1 1]"},
		{"a disk fails", []*upgradeNode{upgraded(), {max: 2, readOnly: true}}, "n3 NOT_PREPARED", "1 [2 2 1]"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newUpgradeCluster(t, append([]*upgradeNode{upgraded()}, tc.others...)...)
			if tc.others == nil {
				c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Node{Node: &placementpb.NodeRegister{
					Id: 1, Node: &placementpb.Node{NodeId: 1, Incarnation: make([]byte, meta.IncarnationBytes)}}}})
				c.settle()
			}
			if v := c.state.Version(); v != 1 {
				t.Fatalf("the version rose to %d unasked", v)
			}
			if got := c.require(); got != tc.answer {
				t.Errorf("answer %q, want %q", got, tc.answer)
			}
			c.want(tc.after)
		})
	}
}

// A member that stated its support and then stopped may come back rolled back.
func TestSupportMustBeFresh(t *testing.T) {
	c := newUpgradeCluster(t, upgraded(), upgraded(), upgraded())
	c.nodes[2].down = true
	if got := c.require(); got != "n3 UNREACHABLE" {
		t.Errorf("answer %q", got)
	}
	c.nodes[2].down, c.nodes[2].max = false, 0
	c.subscribe(3)
	if got := c.require(); got != "n3 OLD_RELEASE" {
		t.Errorf("answer %q", got)
	}
	c.want("1 [1 1 1]")
}

func TestAbandonedUpgradeChangesNothing(t *testing.T) {
	c := newUpgradeCluster(t, upgraded(), upgraded(), upgraded())
	c.seq.control.Upgrade.Ask(&placementpb.UpgradeRequest{Version: 2})
	for range 100 {
		c.settle()
		c.seq.Tick()
	}
	c.want("1 [1 1 1]")
}

func TestNewClusterRisesWhenAMajorityHasStarted(t *testing.T) {
	newUpgradeCluster(t, &upgradeNode{max: 2, stored: 2}).want("2 [2]")
	c := newUpgradeCluster(t, &upgradeNode{max: 2, stored: 2}, &upgradeNode{max: 2, stored: 2, down: true}, &upgradeNode{max: 2, stored: 2, down: true})
	c.want("1 [2 2 2]")
	c.nodes[1].down = false
	c.subscribe(2)
	c.want("2 [2 2 2]")
	// A member that has started can still roll back.
	newUpgradeCluster(t, upgraded(), &upgradeNode{max: 2, stored: 2}, &upgradeNode{max: 2, stored: 2}).want("1 [1 2 2]")
}

func TestUpgradeRequestEndsBehindTheCut(t *testing.T) {
	c := newUpgradeCluster(t, upgraded(), upgraded(), upgraded())
	for id := range uint64(3) {
		c.send(2, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Upgrade{Upgrade: &placementpb.UpgradeRequest{Id: id + 1, Version: 2}}})
		c.settle()
	}
	if r := c.nodes[1].result; r.GetId() != 3 || r.Refused {
		t.Errorf("result %v", r)
	}
	c.want("2 [2 2 2]")
}

func TestOldReleaseGetsNoSessionAfterTheRaise(t *testing.T) {
	c := newClusterServingAt(t, placementpb.MinVersion, current(), current(), &upgradeNode{max: 6, stored: 6, down: true})
	old := c.nodes[2]
	old.down = false
	c.subscribe(3)
	if !old.refused || old.told != nil {
		t.Errorf("refused: %t; told of the version: %t", old.refused, old.told != nil)
	}
}

func TestTokenSecretIsRotatedAndOutlivesTheSequencer(t *testing.T) {
	c := newUpgradeCluster(t, upgraded(), upgraded())
	c.require()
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
	return &upgradeNode{max: uint32(placementpb.MaxVersion), stored: uint32(placementpb.MinVersion)}
}

// The sequencer needs no member's consent, and keeps the token secret.
func TestSequencerCommitsTheVersionBeforeItServes(t *testing.T) {
	for from := range uint32(6) {
		c := newUpgradeCluster(t, &upgradeNode{max: from + 1, stored: from + 1}, &upgradeNode{max: from + 1, stored: from + 1})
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
