package sequencer

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// sharingCluster proposes only in turn, as a server's worker does.
type sharingCluster struct {
	*fastCluster
	owners uint64
}

func newSharingCluster(t *testing.T) *sharingCluster {
	c := &sharingCluster{fastCluster: newFastCluster(t, 2)}
	c.seq.SetVoters(true, nil)
	c.seq.proposals.raise(c.seq.bound.raise(10_000))
	c.commit()
	c.seq.cfg.ProposeAtCut, c.heard = true, nil
	return c
}

func (c *sharingCluster) txn(bytes int, leases ...int64) {
	c.owners++
	c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_TxnCommit{TxnCommit: &placementpb.TxnCommit{
		Owner:        &placementpb.TxnID{NodeId: 1, Session: c.session, Number: c.owners},
		Participants: []*placementpb.Participant{{RangeId: 1, Epoch: 1, Term: 5, Session: c.session, Effects: make([]byte, bytes), Leases: leases}},
	}}})
}

func (c *sharingCluster) put(leases ...int64) {
	c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{
		RangeId: 1, Epoch: 1, Term: 5, Seq: 1, Count: 1, Leases: leases, LeaseWrites: make([]uint32, len(leases))}}})
}

func (c *sharingCluster) lease(id int64) {
	c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_LeaseGrant{LeaseGrant: &placementpb.LeaseGrant{Id: 1, Lease: id, Ttl: 60}}})
}

// turn commits what waits, and returns the number of entries.
func (c *sharingCluster) turn() int {
	before := c.index
	c.seq.Cut()
	c.commit()
	return int(c.index - before)
}

// told returns what the range's leader and the owners have heard, however it was packed.
func (c *sharingCluster) told() (all []string) {
	var answers []string
	var decided []*placementpb.Decided
	for _, m := range c.heard {
		if d := m.GetDecided(); d != nil {
			decided = append(decided, d)
			steps := d.GetTxn().Steps
			if steps == nil {
				steps = []*placementpb.Step{{Revision: d.Revision, Effects: d.GetTxn().Effects, Owner: d.GetTxn().Owner}}
			}
			for _, s := range steps {
				all = append(all, fmt.Sprintf("owner %d writes %d at %d", s.Owner.Number, len(s.Effects), s.Revision))
			}
		} else if g := m.GetGrant(); g != nil {
			all = append(all, fmt.Sprint("grant ", g.First))
		} else if r := m.GetTxn(); r != nil {
			answers = append(answers, fmt.Sprintf("owner %d hears %d", r.Owner.Number, r.Revision))
		}
	}
	if stored := c.state.Range(1).Decided; !slices.EqualFunc(decided, stored, func(a, b *placementpb.Decided) bool { return proto.Equal(a, b) }) {
		c.t.Errorf("the leader got %v, and its successor would get %v", decided, stored)
	}
	return append(all, answers...)
}

func TestRequestsOfOneTurnShareEntries(t *testing.T) {
	for name, tc := range map[string]struct {
		requests func(*sharingCluster)
		entries  int
	}{
		"transactions":       {func(c *sharingCluster) { c.txn(1); c.txn(2, 1); c.txn(3, 1, 2) }, 1},
		"around a grant":     {func(c *sharingCluster) { c.txn(1); c.put(); c.txn(2); c.txn(3) }, 2},
		"too large":          {func(c *sharingCluster) { c.txn(1); c.txn(maxSharedBytes); c.txn(1) }, 3},
		"around a lease":     {func(c *sharingCluster) { c.txn(1); c.lease(3); c.txn(2); c.lease(4) }, 2},
		"with a new lease":   {func(c *sharingCluster) { c.txn(1); c.lease(3); c.txn(2, 3) }, 3},
		"leases and pairs":   {func(c *sharingCluster) { c.put(1); c.lease(3); c.put(2); c.lease(4) }, 2},
		"a new lease's pair": {func(c *sharingCluster) { c.put(1); c.lease(3); c.put(3) }, 3},
		"too many": {func(c *sharingCluster) {
			for range maxJoined + 2 {
				c.txn(1)
			}
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			run := func(separately bool) []string {
				c := newSharingCluster(t)
				c.lease(1)
				c.lease(2)
				c.turn()
				c.seq.cfg.ProposeAtCut = !separately // An entry that has left takes no more requests.
				if tc.requests(c); len(c.told()) > 0 {
					t.Errorf("told before the commit: %v", c.told())
				}
				if got := c.turn(); !separately && got != tc.entries || len(c.seq.owners) > 0 {
					t.Errorf("%d entries, want %d; %d owners are left", got, tc.entries, len(c.seq.owners))
				}
				return c.told()
			}
			if plain, shared := run(true), run(false); len(plain) == 0 || !slices.Equal(plain, shared) {
				t.Errorf("told %v, but with shared entries %v", plain, shared)
			}
		})
	}
}

func TestReportsShareAnEntry(t *testing.T) {
	for name, flush := range map[string]func(*sharingCluster){
		"tick": func(c *sharingCluster) { c.seq.Tick() },
		"deactivation": func(c *sharingCluster) {
			c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Deactivate{
				Deactivate: &placementpb.Deactivate{RangeId: 1, Term: 5, Resolved: c.seq.bound.revision()}}})
		},
	} {
		c, entries := newSharingCluster(t), 0
		for range maxReports + 2 {
			c.txn(1)
			c.turn()
			c.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Report{Report: &placementpb.Report{RangeId: 1, MetaIndex: c.index}}})
			entries += c.turn()
		}
		if left := len(c.state.Range(1).Decided); entries != 1 || left != 2 {
			t.Errorf("the reports took %d entries and left %d decided ones, want 1 and 2", entries, left)
		}
		flush(c)
		if c.turn(); len(c.state.Range(1).Decided)+c.seq.Stats().Unreported > 0 {
			t.Errorf("decided entries remain after a %s", name)
		}
	}
}
