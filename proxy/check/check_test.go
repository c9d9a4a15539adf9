package check

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// scripted answers comparison after comparison. A round has one letter per node: its hash, or - if
// it is down, ! if it is unreadable, and ? if it asks for another attempt. The last round repeats.
type scripted struct {
	rounds []string
	// boundaries are the ends of all ranges but the last.
	boundaries []string
	queries    int
	acts       []string
	// The range is at epoch 0 until the first mark, which finds it at nextEpoch.
	epoch, nextEpoch uint64
}

func (s *scripted) round() string { return s.rounds[min(max(s.queries, 1), len(s.rounds))-1] }

func (s *scripted) Lookup(key []byte) *rangepb.RangeDescriptor {
	d := &rangepb.RangeDescriptor{RangeId: 1, Epoch: s.epoch}
	for _, b := range s.boundaries {
		if string(key) < b {
			d.End = []byte(b)
			break
		}
		d.RangeId, d.Start = d.RangeId+1, []byte(b)
	}
	for i := range uint64(len(s.round())) {
		d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: i + 1, ReplicaId: i + 1})
	}
	d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: 9, ReplicaId: 9, Learner: true})
	return d
}

func (s *scripted) Ask(*background.Task, time.Duration, []*placementpb.RangeEpoch) (*placementpb.QueryAnswer, error) {
	s.queries++
	return &placementpb.QueryAnswer{Revision: 7, Marks: []int64{5}}, nil
}

func (s *scripted) hash(node uint64, _ *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error) {
	answer := s.round()[node-1]
	if code, failed := map[byte]codes.Code{'-': codes.Unavailable, '!': codes.DataLoss, '?': codes.Aborted}[answer]; failed {
		return nil, status.Error(code, "scripted")
	}
	return &placementpb.HashReplicaResponse{Hash: []byte{answer}}, nil
}

func (s *scripted) markCorrupt(node uint64, r *placementpb.MarkCorruptRequest) error {
	if s.epoch = s.nextEpoch; r.Epoch != s.epoch {
		return status.Error(codes.Aborted, "scripted")
	}
	s.acts = append(s.acts, fmt.Sprint("stop ", node))
	return nil
}

func (s *scripted) Request(*background.Task, time.Duration, pb.AlarmRequest_AlarmAction, *pb.AlarmMember) ([]*pb.AlarmMember, bool, error) {
	s.acts = append(s.acts, "alarm")
	return nil, true, nil
}

type hashFunc func(node uint64, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error)

// firstNode is the Local of node 1.
type firstNode struct {
	s    *scripted
	hash hashFunc
}

func (n firstNode) Hash(_ *background.Task, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error) {
	return n.hash(1, r)
}

func (n firstNode) MarkCorrupt(r *placementpb.MarkCorruptRequest) error { return n.s.markCorrupt(1, r) }

// check runs a function with the checker of node 1, whose pauses take no time.
func (s *scripted) check(t *testing.T, hash hashFunc, f func(*background.Task, *Checker)) {
	c := &Checker{
		NodeID: 1, Local: firstNode{s, hash}, Alarms: s, Range: s.Lookup, Ask: s.Ask, Logger: zap.NewNop(),
		Floors: func() mvcc.Thresholds { return mvcc.Thresholds{} },
		Call: func(node uint64, _ string, in, out proto.Message, _ time.Duration, done func(error)) func() {
			if mark, ok := in.(*placementpb.MarkCorruptRequest); ok {
				done(s.markCorrupt(node, mark))
			} else {
				resp, err := hash(node, in.(*placementpb.HashReplicaRequest))
				proto.Merge(out, resp)
				done(err)
			}
			return func() {}
		},
	}
	bubble.Test(t, func(t *testing.T) { background.Run(t.Context(), func(task *background.Task) { f(task, c) }) })
}

func run(t *testing.T, s *scripted, spans ...rangepb.Span) (results []*adminpb.RangeCheck) {
	t.Helper()
	s.check(t, s.hash, func(task *background.Task, c *Checker) {
		if err := c.Check(task, spans, func(r *adminpb.RangeCheck, _ int) error { results = append(results, r); return nil }); err != nil {
			t.Error(err)
		}
	})
	return results[1:]
}

func TestVerdicts(t *testing.T) {
	for rounds, want := range map[string]string{
		"a":           "CONSISTENT",
		"aaa":         "CONSISTENT",
		"aa?,aaa":     "CONSISTENT",
		"aab,aaa":     "CONSISTENT",
		"aa-":         "INCOMPLETE",
		"aa?":         "INCOMPLETE",
		"---":         "INCOMPLETE",
		"aa!":         "CORRUPT",
		"aba":         "CORRUPT stop 2",
		"aab,a?a,aba": "CORRUPT stop 2",
		"baaca":       "CORRUPT stop 1 stop 4",
		"ab":          "NO_MAJORITY alarm",
		"abc":         "NO_MAJORITY alarm",
		"ab-":         "NO_MAJORITY alarm",
		"ab!":         "NO_MAJORITY alarm",
		"aab--":       "NO_MAJORITY alarm",
	} {
		s := &scripted{rounds: strings.Split(rounds, ",")}
		outcome := strings.TrimPrefix(run(t, s, rangepb.Span{})[0].Outcome.String(), "OUTCOME_")
		if got := strings.Join(append([]string{outcome}, s.acts...), " "); got != want {
			t.Errorf("%s: got %q, want %q", rounds, got, want)
		}
	}
}

func TestDifferenceThatNeverRepeatsStopsNothing(t *testing.T) {
	for _, rounds := range []string{"aab,aba,aab,aba,aab,aba,aab", "ab-,a-b,ab-,a-b,ab-,a-b,ab-"} {
		s := &scripted{rounds: strings.Split(rounds, ",")}
		if got := run(t, s, rangepb.Span{})[0]; got.Outcome != adminpb.RangeCheck_OUTCOME_INCOMPLETE || len(s.acts) > 0 {
			t.Errorf("%s: %v, %v", rounds, got, s.acts)
		}
	}
}

func TestRangeThatChangesBeforeTheMarkIsComparedAgain(t *testing.T) {
	s := &scripted{rounds: []string{"aab"}, nextEpoch: 1}
	if run(t, s, rangepb.Span{}); !slices.Equal(s.acts, []string{"stop 3"}) || s.queries != 4 {
		t.Errorf("%v after %d comparisons", s.acts, s.queries)
	}
}

// The spans are those of ranges before some were split and others merged.
func TestCheckFollowsKeys(t *testing.T) {
	span := func(start, end string) rangepb.Span { return rangepb.Span{Start: []byte(start), End: []byte(end)} }
	s := &scripted{rounds: []string{"a"}, boundaries: []string{"b", "c", "f", "g"}}
	var got []uint64
	for _, r := range run(t, s, span("", "c"), span("c", "d"), span("d", "f"), span("g", "")) {
		got = append(got, r.RangeId)
	}
	if !slices.Equal(got, []uint64{1, 2, 3, 5}) {
		t.Errorf("checked ranges %v", got)
	}
}
