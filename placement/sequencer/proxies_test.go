package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// withProxy is a sequencer at version 2. Node 1 leads its range, and a proxy has subscribed.
type withProxy struct {
	*Sequencer
	// cuts and other are the messages for the proxy.
	cuts  []*placementpb.Cut
	other []*placementpb.FromSequencer
}

const proxyID = 99

// newWithProxy returns a sequencer on node 1. members are those on record.
func newWithProxy(members ...*placementpb.Node) *withProxy {
	bootstrap := meta.NewBootstrap(1, nil, []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}})
	bootstrap.Nodes = members
	s := &withProxy{Sequencer: New(Config{
		Bootstrap: bootstrap,
		NewSecret: func() []byte { return make([]byte, placementpb.TokenSecretBytes) },
	})}
	s.SetVoters(true, nil)
	s.Lead(1, meta.New())
	s.settle()
	for _, id := range []uint64{1, proxyID} {
		s.from(id, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Subscribe{
			Subscribe: &placementpb.Subscribe{MaxVersion: 7, StoredVersion: 7, RevokesLeases: id == 1}}})
	}
	s.from(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: &placementpb.Register{RangeId: 1, Epoch: 1, Term: 1}}})
	return s
}

func (s *withProxy) from(node uint64, m *placementpb.ToSequencer) {
	m.ClusterId, m.NodeId, m.Session = 1, node, 1
	s.Receive(m)
	s.settle()
}

func (s *withProxy) settle() {
	s.Cut()
	for out := s.Ready(); !out.Empty(); out = s.Ready() {
		for _, e := range out.Messages {
			switch cut := e.Message.GetCut(); {
			case e.NodeID != proxyID:
			case cut != nil:
				s.cuts = append(s.cuts, cut)
			default:
				s.other = append(s.other, e.Message)
			}
		}
		for _, cmd := range append([]*placementpb.MetaCommand(nil), out.Proposals...) {
			applyAtOnce(s.Sequencer, cmd)
		}
	}
}

func TestRelaxedCutsWaitForATick(t *testing.T) {
	s := newWithProxy()
	pace := func(relaxed bool) {
		s.from(proxyID, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_CutPace{CutPace: &placementpb.CutPace{Relaxed: relaxed}}})
	}
	write := func() {
		for range 20 {
			s.from(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{RangeId: 1, Epoch: 1, Term: 1, Count: 1}}})
		}
	}
	expect := func(after string, cuts int, current bool) {
		t.Helper()
		if len(s.cuts) != cuts {
			t.Fatalf("after %s: %d cuts, want %d", after, len(s.cuts), cuts)
		}
		last, rev := s.cuts[cuts-1], s.bound.revision()
		if is := last.Revision == rev && last.Marks[0].Revision == rev; is != current {
			t.Fatalf("after %s: the last cut is %v at revision %d", after, last, rev)
		}
		s.cuts = nil
	}
	pace(true)
	s.Tick()
	s.TickLeases()
	s.cuts = nil
	write()
	expect("many writes", relaxedCuts, false)
	s.from(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Compact{Compact: &placementpb.CompactRequest{Id: 1, Revision: 2, Permit: placementpb.Unchecked}}})
	expect("a compaction", 1, true)
	write()
	s.Tick()
	s.TickLeases()
	s.settle()
	expect("a tick", 1, true)
	write()
	s.cuts = nil
	pace(false)
	expect("asking for prompt cuts", 1, true)
	write()
	expect("writes with prompt cuts", 20, true)
}

func TestProxyIsForgottenAndCannotCommit(t *testing.T) {
	s := newWithProxy()
	abort := &placementpb.TxnAbort{RangeId: 1, Owner: &placementpb.TxnID{NodeId: proxyID, Session: 1, Number: 1}}
	known := func(after string, connected bool, want int) {
		t.Helper()
		s.DropProxies(func(uint64) bool { return connected })
		if got := s.Stats().Known; got != want {
			t.Fatalf("%s: %d nodes are known, want %d", after, got, want)
		}
	}
	known("connected", true, 2)
	known("disconnected", false, 1)
	s.from(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_TxnAbort{TxnAbort: abort}})
	known("after a leader's abort", false, 1)
	s.from(proxyID, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_TxnCommit{TxnCommit: &placementpb.TxnCommit{Owner: abort.Owner}}})
	if len(s.other) != 1 || s.other[0].Body != nil {
		t.Errorf("a commit of the old session got %v, want a request to subscribe", s.other)
	}
}

func TestRelaxedCutsAreFewerWhileCPUIsShort(t *testing.T) {
	s := newWithProxy(&placementpb.Node{NodeId: 1, PeerUrls: []string{"1"}})
	s.from(proxyID, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_CutPace{CutPace: &placementpb.CutPace{Relaxed: true}}})
	report := &placementpb.StoreReport{Utilization: &placementpb.Utilization{Cpu: 100}}
	s.from(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
	s.Tick()
	s.TickLeases()
	s.cuts = nil
	for range 20 {
		s.from(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{RangeId: 1, Epoch: 1, Term: 1, Count: 1}}})
	}
	if len(s.cuts) != 1 {
		t.Errorf("%d cuts in a tick", len(s.cuts))
	}
}
