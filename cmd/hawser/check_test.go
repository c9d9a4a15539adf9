package main

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// scriptedCheck reports one range with an outcome, unless that is unspecified, and ends with err.
type scriptedCheck struct {
	*fakeAdmin
	outcome adminpb.RangeCheck_Outcome
	err     error
}

func (s scriptedCheck) CheckRanges(_ *adminpb.CheckRangesRequest, stream adminpb.Admin_CheckRangesServer) error {
	if s.outcome != adminpb.RangeCheck_OUTCOME_UNSPECIFIED {
		_ = stream.Send(&adminpb.CheckRangesResponse{RemainingRanges: 1, Nodes: map[uint64]string{1: "n\x1b[2J"}})
		_ = stream.Send(&adminpb.CheckRangesResponse{Result: &adminpb.RangeCheck{RangeId: 4, Outcome: s.outcome, Replicas: []*adminpb.ReplicaCheck{
			{NodeId: 1, State: adminpb.ReplicaCheck_STATE_DISPUTED, Hash: []byte{0xab}, Error: "\x1b[2J"},
		}}})
	}
	return s.err
}

func TestRangeCheckExitCodes(t *testing.T) {
	stopped := status.Error(codes.Unavailable, "stopping")
	for name, tc := range map[string]struct {
		outcome adminpb.RangeCheck_Outcome
		err     error
		args    string
		code    int
		output  string
	}{
		"consistent":         {adminpb.RangeCheck_OUTCOME_CONSISTENT, nil, "", 0, "Checked 1 range: 1 consistent."},
		"incomplete":         {adminpb.RangeCheck_OUTCOME_INCOMPLETE, nil, "4", exitPrecondition, "could not be compared"},
		"corrupt":            {adminpb.RangeCheck_OUTCOME_CORRUPT, nil, "", exitCorrupt, "job list"},
		"no majority":        {adminpb.RangeCheck_OUTCOME_NO_MAJORITY, nil, "-o json", exitCorrupt, `"outcome": "no-majority"`},
		"cut short":          {adminpb.RangeCheck_OUTCOME_CONSISTENT, stopped, "-o json", exitNoAnswer, `"finished": false`},
		"corrupt, cut short": {adminpb.RangeCheck_OUTCOME_CORRUPT, stopped, "", exitCorrupt, "stopping"},
		"no such range":      {0, status.Error(codes.NotFound, "there is no range 7"), "7", exitNotFound, "no range 7"},
		"no id":              {0, nil, "x", exitUsage, "not a range id"},
	} {
		addr := listen(t, func(g *grpc.Server) {
			adminpb.RegisterAdminServer(g, scriptedCheck{newFakeAdmin(), tc.outcome, tc.err})
		})
		code, stdout, stderr := execute(t, "", strings.Fields("range check --endpoints "+addr+" "+tc.args)...)
		if code != tc.code || !strings.Contains(stdout+stderr, tc.output) || strings.Contains(stdout+stderr, "\x1b") {
			t.Errorf("%s: code %d, stdout %q, stderr %q", name, code, stdout, stderr)
		}
	}
}

func TestRangeCheckNamesRebuiltReplicas(t *testing.T) {
	var out strings.Builder
	r := rangeCheck{env: env{app: &app{out: output{w: &out}}}, names: map[uint64]string{1: "n1"}}
	r.results = append(r.results, &adminpb.RangeCheck{Outcome: adminpb.RangeCheck_OUTCOME_CONSISTENT, Replicas: []*adminpb.ReplicaCheck{{NodeId: 1, Rebuilt: 2}}})
	if r.print(); r.verdict() != nil || !strings.Contains(out.String(), "n1") || !strings.Contains(out.String(), "derived state of 1 replica.") {
		t.Errorf("%v:\n%s", r.verdict(), &out)
	}
}
