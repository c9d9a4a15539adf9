package check

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// recording is scripted with derived state. Node old does not check it.
type recording struct {
	scripted
	old      uint64
	verdicts []string
}

func (s *recording) hash(node uint64, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error) {
	if r.Verdict != placementpb.HashReplicaRequest_VERDICT_UNSPECIFIED {
		s.verdicts = append(s.verdicts, fmt.Sprintf("%d:%t", node, r.Verdict == placementpb.HashReplicaRequest_VERDICT_PASSED))
		return &placementpb.HashReplicaResponse{}, nil
	}
	resp, err := s.scripted.hash(node, r)
	if err == nil {
		resp.DerivedChecked = node != s.old
	}
	return resp, err
}

func TestScrubTellsThoseThatTookPart(t *testing.T) {
	for _, c := range []struct {
		round string
		old   uint64
		want  string
	}{
		{round: "aaa", want: "1:true 2:true 3:true"},
		{round: "aa-", want: "1:false 2:false"},
		{round: "?aa", want: "1:false 2:false 3:false"},
		{round: "aaa", old: 2, want: "1:false 3:false"},
	} {
		s := &recording{scripted: scripted{rounds: []string{c.round}, boundaries: []string{"m"}}, old: c.old}
		s.check(t, s.hash, func(task *background.Task, checker *Checker) {
			end, err := checker.Scrub(task, rangepb.Span{Start: []byte("c"), End: []byte("x")})
			if got := strings.Join(s.verdicts, " "); err != nil || string(end) != "m" || got != c.want {
				t.Errorf("%+v: %s up to %q, %v", c, got, end, err)
			}
		})
	}
}
