package rangerecovery

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func descriptor(id uint64, start, end string, nodes ...uint64) *rangepb.RangeDescriptor {
	d := &rangepb.RangeDescriptor{RangeId: id, Start: []byte(start), End: []byte(end), Epoch: 1}
	for i, node := range nodes {
		d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: node, ReplicaId: uint64(i + 1)})
	}
	return d
}

func held(id uint64, start, end string, resolved, logged int64) *placementpb.HeldReplica {
	return &placementpb.HeldReplica{Desc: descriptor(id, start, end), Resolved: resolved, Logged: logged}
}

// surveyOf has the nodes 1 to 5, of which 3 to 5 are down. Range 1 has lost its quorum. Range 2 is on some nodes.
func surveyOf(first, second []*placementpb.HeldReplica, neighbourNodes ...uint64) *survey {
	s := &survey{
		members: &placementpb.NodeList{},
		answers: map[uint64]*placementpb.RecoveryAnswer{1: {Holdings: first}, 2: {Holdings: second}},
		Ledgers: &placementpb.Ledgers{Down: []uint64{3, 4, 5}, Ranges: []*placementpb.RangeLedger{
			{Desc: descriptor(1, "a", "m", 1, 2, 3, 4, 5), Last: 30, Transactions: []int64{8, 25}},
			{Desc: descriptor(2, "m", "z", neighbourNodes...), Last: 40},
		}},
	}
	for id := range uint64(5) {
		s.members.Nodes = append(s.members.Nodes, &placementpb.Node{NodeId: id + 1})
	}
	return s
}

func TestBestSurvivor(t *testing.T) {
	type replicas = []*placementpb.HeldReplica
	lost, healthy := []uint64{1, 3, 4}, []uint64{1, 2, 3}
	for name, c := range map[string]struct {
		first, second  replicas
		neighbourNodes []uint64
		corrupt        uint64
		// node is 0 if there is no survivor.
		node     uint64
		ranges   int
		resolved int64
	}{
		"the longer log":            {replicas{held(1, "a", "m", 12, 12)}, replicas{held(1, "a", "m", 10, 20)}, healthy, 0, 2, 1, 10},
		"not a corrupt one":         {replicas{held(1, "a", "m", 12, 12)}, replicas{held(1, "a", "m", 20, 20)}, healthy, 2, 1, 1, 12},
		"a missed merge":            {replicas{held(1, "a", "f", 12, 12), held(9, "f", "m", 7, 7)}, nil, healthy, 0, 1, 1, 7},
		"half of a missed merge":    {replicas{held(1, "a", "f", 12, 12)}, nil, healthy, 0, 0, 0, 0},
		"a missed split":            {replicas{held(1, "a", "z", 12, 12)}, nil, lost, 0, 1, 2, 12},
		"a split of a healthy half": {replicas{held(1, "a", "z", 12, 12)}, nil, healthy, 0, 0, 0, 0},
	} {
		s := surveyOf(c.first, c.second, c.neighbourNodes...)
		if c.corrupt != 0 {
			s.answers[c.corrupt].CorruptRanges = []uint64{1}
		}
		var got survivor
		if v := s.bestSurvivor(s.Ranges[0]); v != nil {
			got = *v
		}
		if got.nodeID != c.node || len(got.ranges) != c.ranges || got.resolved != c.resolved {
			t.Errorf("%s: node %d with %d ranges at revision %d", name, got.nodeID, len(got.ranges), got.resolved)
		}
	}
}

func TestPlanNamesWhatMayBeLost(t *testing.T) {
	s := surveyOf(nil, nil, 1, 2, 3)
	for _, c := range []struct {
		source, kept int64
		transactions []int64
	}{{10, 10, []int64{25}}, {50, 30, nil}, {0, 0, []int64{8, 25}}} {
		p := s.planFor(s.Ranges[:1], fromBackup, 1, c.source).shown
		if p.KeptRevision != c.kept || p.LastRevision != 30 || !slices.Equal(p.Transactions, c.transactions) {
			t.Errorf("from revision %d: %v", c.source, p)
		}
	}
	s.Recoveries = &placementpb.Recoveries{All: []*placementpb.Recovery{{Successor: descriptor(7, "k", "n", 1), Kept: 5, Last: 18, Floor: 20}}}
	for source, kept := range map[int64]int64{19: 5, 20: 20} {
		if p := s.planFor(s.Ranges[:1], fromBackup, 1, source).shown; p.KeptRevision != kept {
			t.Errorf("from revision %d, after an earlier recovery: %v", source, p)
		}
	}
}

func TestRisks(t *testing.T) {
	grants := []access.Grant{
		{User: "early", Start: []byte("a"), End: []byte("b"), Since: 10},
		{User: "late", Start: []byte("a"), End: []byte("b"), Since: 11},
		{User: "elsewhere", Start: []byte("m"), End: []byte("n"), Since: 11},
	}
	p := &adminpb.RangeRecovery{Start: []byte("a"), End: []byte("m"), Source: fromReplica, KeptRevision: 10, LastRevision: 30, Transactions: []int64{25}}
	found := risksOf(p, grants)
	if len(found) != 2 || found[0].Flag != risk.AllowLostWrites || found[1].Flag != risk.AllowExposedKeys {
		t.Fatal(found)
	}
	if !strings.Contains(found[0].Message, "revisions 11 to 30") || !strings.Contains(found[0].Message, "revisions 25") {
		t.Error(found[0])
	}
	if users := found[1].Message; !strings.Contains(users, `"late"`) || strings.Contains(users, "early") || strings.Contains(users, "elsewhere") {
		t.Error(users)
	}
	p.KeptRevision = 30
	if found := risksOf(p, grants); len(found) > 0 {
		t.Errorf("without a loss: %v", found)
	}
}

func TestEveryLossNamesTheRevisionsOfTornTransactions(t *testing.T) {
	for _, source := range []adminpb.RecoverySource{fromReplica, fromBackup, fromNothing} {
		for _, known := range [][]int64{nil, {25}} {
			found := risksOf(&adminpb.RangeRecovery{Source: source, KeptRevision: 10, LastRevision: 30, Transactions: known}, nil)
			if !strings.Contains(found[0].Message, "any transaction at revisions 11 to 30") {
				t.Errorf("%v: %s", source, found[0].Message)
			}
		}
	}
}

func TestAnEarlierRecoveryIsReportedWithAllThatItAndLaterOnesHaveLost(t *testing.T) {
	s := surveyOf(nil, nil, 1, 2, 3)
	s.Recoveries = &placementpb.Recoveries{All: []*placementpb.Recovery{
		{RangeIds: []uint64{5}, Successor: descriptor(6, "a", "z", 1), Kept: 2, Last: 2, Floor: 4},
		{RangeIds: []uint64{6}, Successor: descriptor(7, "a", "z", 1), Kept: 5, Last: 18, Floor: 20},
		{RangeIds: []uint64{7}, Successor: descriptor(8, "a", "m", 1), Kept: 21, Last: 23, Floor: 25},
		{RangeIds: []uint64{8}, Successor: descriptor(1, "a", "m", 1), Kept: 28, Last: 28, Floor: 30},
	}}
	p, err := s.planNothing(5)
	if err != nil {
		t.Fatal(err)
	}
	if got := p.shown; got.KeptRevision != 5 || got.LastRevision != 23 || string(got.End) != "z" || got.RangeIds[0] != 5 || got.NewRangeId != 1 {
		t.Error(got)
	}
}

func TestConsentCoversOnlyWhatWasShown(t *testing.T) {
	planOf := func(source adminpb.RecoverySource, end string, kept, last int64) *adminpb.RangeRecovery {
		return &adminpb.RangeRecovery{End: []byte(end), Source: source, KeptRevision: kept, LastRevision: last}
	}
	request := &adminpb.RecoverRangeRequest{Shown: planOf(fromReplica, "m", 10, 30), AllowLostWrites: true}
	for _, now := range []*adminpb.RangeRecovery{
		planOf(fromReplica, "m", 9, 30), planOf(fromReplica, "m", 10, 31), planOf(fromReplica, "z", 10, 30), planOf(fromBackup, "m", 10, 30),
	} {
		if err := (&plan{shown: now}).checkConsent(request); !errors.Is(err, errOutdated) {
			t.Errorf("%v: %v", now, err)
		}
	}
	p := &plan{shown: planOf(fromReplica, "m", 12, 30)}
	p.shown.Risks = []*adminpb.RecoveryRisk{{Flag: string(risk.AllowLostWrites)}}
	if err := p.checkConsent(request); err != nil {
		t.Errorf("a smaller loss: %v", err)
	}
	if err := p.checkConsent(&adminpb.RecoverRangeRequest{AllowEmptySpans: true}); !risk.Needs(err, risk.AllowLostWrites) {
		t.Errorf("without the flag: %v", err)
	}
}

func TestRowsOfAnotherHistoryAreRefused(t *testing.T) {
	v := mvcc.Version{Place: mvcc.Place{Revision: 31}, Key: []byte("a"), CreateRevision: 31, Number: 1}
	key, row := v.AppendRow(nil, nil)
	if err := checkRows([][]byte{key, row}, 31); err != nil {
		t.Error(err)
	}
	for name, err := range map[string]error{
		"too new": checkRows([][]byte{key, row}, 30), "no value": checkRows([][]byte{key}, 31), "no row": checkRows([][]byte{[]byte("a"), row}, 31),
	} {
		if err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
