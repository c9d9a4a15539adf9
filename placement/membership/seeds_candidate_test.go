package membership

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

var seeds = []string{"http://a.test:1", "http://b.test:1", "http://c.test:1"}

// hosts is a JoinNetwork. A URL without an entry is silent.
type hosts map[string]func(*placementpb.JoinProbe) (*placementpb.JoinStatus, error)

// silence is how long the networks of the tests wait for an answer.
const silence = 2 * time.Second

func (h hosts) Probe(t *background.Task, urls []string, r *placementpb.JoinProbe) (*placementpb.JoinStatus, error) {
	if answer := h[urls[0]]; answer != nil {
		return answer(r)
	}
	t.Sleep(silence)
	return nil, context.DeadlineExceeded
}

func (hosts) Join(*background.Task, []string, *placementpb.JoinRequest) (*placementpb.JoinResponse, error) {
	return &placementpb.JoinResponse{Refusal: "asked to join"}, nil
}

func (h hosts) serve(url string, answer func(*placementpb.JoinProbe) *placementpb.JoinStatus) {
	h[url] = func(r *placementpb.JoinProbe) (*placementpb.JoinStatus, error) { return answer(r), nil }
}

func (h hosts) node(i int, id uint64) JoinNode {
	return JoinNode{
		Self: &placementpb.FoundingMember{NodeId: id, PeerUrls: seeds[i : i+1]}, Seeds: seeds, Token: "t",
		Network: h, NewID: func() uint64 { return 77 }, ElectionTimeout: time.Second,
	}
}

// candidate puts a process with an id at a seed.
func (h hosts) candidate(i int, id uint64) *Candidate {
	c := NewCandidate(CandidateConfig{JoinNode: h.node(i, id), Replicas: 5, Now: time.Now, Logger: zap.NewNop(),
		StorePromise: func(*placementpb.JoinPromise) error { return nil }})
	h.serve(seeds[i], c.Answer)
	return c
}

// member puts a founder at a seed.
func (h hosts) member(i int, f *placementpb.Founding) *Door {
	d := &Door{JoinNode: h.node(i, f.Members[i].NodeId), Cluster: JoinCluster{
		ID: f.Agreement.ClusterId, Founding: f,
		Members: NewView(f.Members[i].NodeId, nil, Founding{Founding: f}.List()),
	}}
	h.serve(seeds[i], d.Answer)
	return d
}

func agreed(clusterID uint64, urls ...string) *placementpb.Founding {
	f := &placementpb.Founding{Replicas: 3, Agreement: &placementpb.FoundingAgreement{ClusterId: clusterID}}
	for i := range urls {
		f.Members = append(f.Members, &placementpb.FoundingMember{NodeId: uint64(i + 1), PeerUrls: urls[i : i+1]})
	}
	return f
}

// runCandidate returns a candidate's ticket, or its error, or what it still waits for after a minute.
func runCandidate(c *Candidate) (ticket JoinTicket, outcome string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	background.Run(ctx, func(t *background.Task) {
		var err error
		switch ticket, err = c.Run(t); {
		case t.Stopped():
			outcome = "waits: " + c.Reason()
		case err != nil:
			outcome = "fails: " + err.Error()
		}
	})
	return ticket, outcome
}

func TestFoundersShareOneAgreementAndSeed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h, choices := hosts{}, byte(0)
		all := []*Candidate{h.candidate(0, 1), h.candidate(1, 2), h.candidate(2, 3)}
		for _, c := range all {
			c.cfg.ChooseSeed = func(context.Context) ([]byte, error) { choices++; return []byte{choices}, nil }
		}
		want := agreed(77, seeds...)
		want.Agreement.Seed = []byte{1}
		for i, c := range all {
			if ticket, outcome := runCandidate(c); ticket.NodeID != uint64(i+1) || ticket.ClusterID != 77 || !proto.Equal(ticket.Founding, want) {
				t.Errorf("founder %d: %v %s", i, ticket, outcome)
			}
		}
		if _, outcome := runCandidate(h.candidate(2, 3)); !strings.Contains(outcome, "from a backup") {
			t.Errorf("a founder that cannot restore: %q", outcome)
		}
	})
}

func TestWhatPreventsFounding(t *testing.T) {
	for name, c := range map[string]struct {
		change func(h hosts, last *Candidate)
		want   string
	}{
		"silence":       {func(h hosts, _ *Candidate) { delete(h, seeds[2]) }, "waits: found no cluster"},
		"stale name":    {func(h hosts, _ *Candidate) { h[seeds[2]] = h[seeds[1]] }, "advertises " + seeds[1]},
		"own address":   {func(h hosts, _ *Candidate) { h[seeds[2]] = h[seeds[0]] }, "advertises " + seeds[0]},
		"another token": {func(_ hosts, c *Candidate) { c.cfg.Token = "other" }, "another --initial-cluster-token"},
		"other seeds":   {func(_ hosts, c *Candidate) { c.cfg.Seeds = seeds[1:] }, "another --join"},
		"join only":     {func(_ hosts, c *Candidate) { c.cfg.JoinOnly = true }, "--initial-cluster-state=existing"},
		"one restores": {func(_ hosts, c *Candidate) {
			c.cfg.ChooseSeed = func(context.Context) ([]byte, error) { return nil, errors.New("not asked") }
		}, "from a backup"},
		"restarts between the rounds": {func(h hosts, c *Candidate) {
			h.serve(seeds[2], func(r *placementpb.JoinProbe) *placementpb.JoinStatus {
				c.cfg.Self = &placementpb.FoundingMember{NodeId: c.cfg.Self.NodeId + 1, PeerUrls: seeds[2:]}
				return c.Answer(r)
			})
		}, "has restarted"},
		"stale name of a cluster with the same token": {func(h hosts, _ *Candidate) {
			h.member(2, agreed(9, "http://x.test:1", "http://y.test:1", "http://z.test:1")).Seeds = nil
		}, "cluster 9 answers, which does not know this URL"},
		"two clusters": {func(h hosts, _ *Candidate) {
			h.member(1, agreed(8, seeds...))
			h.member(2, agreed(9, seeds...))
		}, "two clusters"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				h := hosts{}
				first := h.candidate(0, 1)
				h.candidate(1, 2)
				c.change(h, h.candidate(2, 3))
				if ticket, outcome := runCandidate(first); !strings.Contains(outcome, c.want) {
					t.Errorf("got %v %q, want %q", ticket, outcome, c.want)
				}
			})
		})
	}
}

// The node that agreed may be running elsewhere, so not even a cluster without an election gives its seat away.
func TestOnlyTheNodeThatAgreedTakesAFoundersSeat(t *testing.T) {
	for id, seats := range map[uint64]bool{3: true, 4: false} {
		bubble.Test(t, func(t *testing.T) {
			h, f := hosts{}, agreed(9, seeds...)
			h.member(0, f)
			h.member(1, f)
			c := h.candidate(2, id)
			c.witnesses.validFor = time.Hour
			c.DialledBy(9, 1)
			c.DialledBy(9, 2)
			if ticket, outcome := runCandidate(c); (ticket.NodeID == 3) != seats || strings.Contains(outcome, "asked to join") == seats {
				t.Errorf("node %d: %v %q", id, ticket, outcome)
			}
		})
	}
}

// The first founder shows an agreement, loses its disk, and confirms a new one before the answer arrives.
func TestConfirmationVoidsAnAgreementInFlight(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := hosts{}
		c, lost := h.candidate(1, 2), h.member(0, agreed(9, seeds...))
		next, reborn := hosts{}.member(0, agreed(10, seeds...)), h.node(0, 5)
		h.serve(seeds[0], func(r *placementpb.JoinProbe) *placementpb.JoinStatus {
			answer := lost.Answer(r)
			if lost != next {
				c.Answer(&placementpb.JoinProbe{Caller: reborn.caller(), Confirm: true})
				lost = next
			}
			return answer
		})
		if ticket, outcome := runCandidate(c); ticket.ClusterID != 10 {
			t.Errorf("got %v %q", ticket, outcome)
		}
	})
}
