package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// jobAnswer is a *adminpb.JobProgress or an error.
type jobAnswer any

var (
	jobRunning = &adminpb.JobProgress{State: adminpb.JobProgress_STATE_RUNNING, Job: &adminpb.PlannerJob{Id: "drain-abc", RemainingBytes: 1 << 30}}
	jobDone    = &adminpb.JobProgress{State: adminpb.JobProgress_STATE_DONE}
)

// scriptedJobs answers each request for a job from a script, whose last answer repeats.
type scriptedJobs struct {
	*fakeAdmin
	mu     sync.Mutex
	script []jobAnswer
	polls  []bool
	// polled, if not nil, runs at each poll.
	polled func()
}

func serveJobs(t *testing.T, script ...jobAnswer) (*scriptedJobs, string) {
	s := &scriptedJobs{fakeAdmin: newFakeAdmin(), script: script}
	return s, listen(t, func(g *grpc.Server) { adminpb.RegisterAdminServer(g, s) })
}

func (s *scriptedJobs) answer(poll bool) (*adminpb.JobProgress, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.script[min(len(s.polls), len(s.script)-1)]
	s.polls = append(s.polls, poll)
	if poll && s.polled != nil {
		s.polled()
	}
	if err, failed := next.(error); failed {
		return nil, err
	}
	return next.(*adminpb.JobProgress), nil
}

func (s *scriptedJobs) asked() []bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.polls)
}

func (s *scriptedJobs) DrainNode(_ context.Context, r *adminpb.DrainNodeRequest) (*adminpb.JobProgress, error) {
	return s.answer(r.Poll)
}

func (s *scriptedJobs) MoveRange(_ context.Context, r *adminpb.MoveRangeRequest) (*adminpb.JobProgress, error) {
	return s.answer(r.Poll)
}

func (s *scriptedJobs) Rebalance(_ context.Context, r *adminpb.RebalanceRequest) (*adminpb.JobProgress, error) {
	return s.answer(r.Poll)
}

func (s *scriptedJobs) PlanRebalance(context.Context, *adminpb.PlanRebalanceRequest) (*adminpb.PlanRebalanceResponse, error) {
	return &adminpb.PlanRebalanceResponse{
		Nodes: map[uint64]string{0xabc: "n1", 0xdef: "\x1b[2J"},
		Steps: []*adminpb.PlannerJob{
			{Kind: "split", RangeId: 2, RemainingBytes: 300 << 20, Reason: "bytes"},
			{Kind: "move", RangeId: 7, NodeId: 0xabc, TargetNodeId: 0xdef, RemainingBytes: 64 << 20, Reason: "zone"},
		},
	}, nil
}

func TestJobOutcomesHaveExitCodes(t *testing.T) {
	blocked := &adminpb.JobProgress{State: adminpb.JobProgress_STATE_RUNNING, Job: &adminpb.PlannerJob{Id: "drain-abc", Blocked: "node \x1b[2J is down"}}
	for name, tc := range map[string]struct {
		script []jobAnswer
		flag   string
		code   int
		output string
	}{
		"done":             {[]jobAnswer{jobRunning, jobDone}, "", 0, "Node n1 holds no ranges."},
		"not waited for":   {[]jobAnswer{jobRunning}, "--no-wait", 0, "Started job drain-abc."},
		"blocked":          {[]jobAnswer{blocked, jobDone}, "", 0, `blocked: "node \x1b[2J is down"`},
		"expired token":    {[]jobAnswer{jobRunning, rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, jobDone}, "", 0, "holds no ranges"},
		"cancelled":        {[]jobAnswer{jobRunning, &adminpb.JobProgress{State: adminpb.JobProgress_STATE_CANCELLED}}, "", exitCancelled, "was cancelled"},
		"impossible":       {[]jobAnswer{status.Error(codes.FailedPrecondition, "no spare node")}, "", exitPrecondition, "no spare node"},
		"no quorum":        {[]jobAnswer{rpctypes.ErrGRPCTimeout}, "", exitNoAnswer, "the job may have started"},
		"quorum lost":      {[]jobAnswer{jobRunning, rpctypes.ErrGRPCTimeout}, "--retry-for=1ms", exitNoAnswer, "job drain-abc continues"},
		"permission taken": {[]jobAnswer{jobRunning, rpctypes.ErrGRPCPermissionDenied}, "", exitFailed, "role root"},
	} {
		_, addr := serveJobs(t, tc.script...)
		code, stdout, stderr := execute(t, "", strings.Fields("node drain n1 --endpoints "+addr+" "+tc.flag)...)
		if code != tc.code || !strings.Contains(stdout+stderr, tc.output) || strings.Contains(stdout+stderr, "\x1b") {
			t.Errorf("%s: code %d, stdout %q, stderr %q", name, code, stdout, stderr)
		}
	}
}

// The first server still accepts connections, as one that is cut off from its cluster does.
func TestJobIsFollowedOnAnotherEndpointAndNotStartedAgain(t *testing.T) {
	_, first := serveJobs(t, jobRunning, rpctypes.ErrGRPCTimeout)
	other, second := serveJobs(t, jobRunning, jobDone)
	code, stdout, stderr := execute(t, "", "node", "drain", "n1", "-o", "json", "--endpoints", first+","+second)
	if want := "{\n  \"state\": \"done\",\n  \"job_id\": \"drain-abc\",\n  \"node_id\": 2748\n}\n"; code != 0 || stdout != want {
		t.Errorf("code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	if polls := other.asked(); !slices.Equal(polls, []bool{true, true}) {
		t.Errorf("the second server's requests had poll=%v", polls)
	}
}

func TestMoveWhoseAnswerWasLostSucceeds(t *testing.T) {
	_, first := serveJobs(t, rpctypes.ErrGRPCTimeout)
	_, second := serveJobs(t, status.Error(codes.FailedPrecondition, "n1 has no replica"), jobDone)
	if code, _, stderr := execute(t, "", "range", "move", "1", "n1", "n2", "--endpoints", first+","+second); code != 0 {
		t.Errorf("code %d, %s", code, stderr)
	}
}

func TestInterruptLeavesTheJobRunning(t *testing.T) {
	s, addr := serveJobs(t, jobRunning)
	signals := make(chan os.Signal, 1)
	s.polled = sync.OnceFunc(func() { signals <- os.Interrupt })
	var stdout, stderr bytes.Buffer
	a := &app{stdout: &stdout, stderr: &stderr, signals: signals}
	code := a.run([]string{"node", "drain", "n1", "-o", "json", "--endpoints", addr})
	if code != exitInterrupted || !strings.Contains(stderr.String(), "job drain-abc keeps running") || !strings.Contains(stdout.String(), `"running"`) {
		t.Errorf("code %d, stdout %q, stderr %q", code, &stdout, &stderr)
	}
}

func TestRebalancePrintsItsPlan(t *testing.T) {
	s, addr := serveJobs(t, jobDone)
	const plan = `STEP   RANGE  FROM  TO         BYTES    REASON
split  2      -     -          300 MiB  bytes
move   7      n1    "\x1b[2J"  64 MiB   zone

2 steps, 64 MiB to copy.
`
	if code, stdout, _ := execute(t, "", "rebalance", "--dry-run", "--endpoints", addr); code != 0 || stdout != plan {
		t.Errorf("code %d:\n%s", code, stdout)
	}
	_, stdout, _ := execute(t, "", "rebalance", "--dry-run", "-o", "json", "--endpoints", addr)
	var out struct {
		State     string
		PlanBytes uint64 `json:"plan_bytes"`
		Plan      []struct {
			ToNodeID uint64 `json:"to_node_id"`
		}
	}
	if err := json.Unmarshal([]byte(stdout), &out); err != nil || out.State != "planned" || out.PlanBytes != 64<<20 || out.Plan[1].ToNodeID != 0xdef {
		t.Errorf("%v: %s", err, stdout)
	}
	if len(s.asked()) > 0 {
		t.Error("a dry run started the job")
	}
	if code, stdout, _ := execute(t, "", "rebalance", "--endpoints", addr); code != 0 || stdout != plan+"The cluster is balanced.\n" {
		t.Errorf("code %d:\n%s", code, stdout)
	}
}

// planless is a cluster whose planner finds no step.
type planless struct{ *scriptedJobs }

func (planless) PlanRebalance(context.Context, *adminpb.PlanRebalanceRequest) (*adminpb.PlanRebalanceResponse, error) {
	return &adminpb.PlanRebalanceResponse{}, nil
}

func TestRejectedRebalanceDoesNotCallItsPlanEmpty(t *testing.T) {
	s := planless{&scriptedJobs{fakeAdmin: newFakeAdmin(), script: []jobAnswer{status.Error(codes.FailedPrecondition, "node n2 is down"), jobRunning, jobDone}}}
	addr := listen(t, func(g *grpc.Server) { adminpb.RegisterAdminServer(g, s) })
	if code, stdout, stderr := execute(t, "", "rebalance", "--endpoints", addr); code != exitPrecondition || stdout != "" || !strings.Contains(stderr, "is down") {
		t.Errorf("code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	if code, stdout, _ := execute(t, "", "rebalance", "--endpoints", addr); code != 0 || stdout != "The plan is empty.\nThe cluster is balanced.\n" {
		t.Errorf("code %d, stdout %q", code, stdout)
	}
	if code, stdout, _ := execute(t, "", "rebalance", "--dry-run", "--endpoints", addr); code != 0 || stdout != "The plan is empty.\n" {
		t.Errorf("dry run: code %d, stdout %q", code, stdout)
	}
}

func TestMeterShowsRateAndTimeLeft(t *testing.T) {
	show := func(terminal bool, jobs ...*adminpb.PlannerJob) string {
		var out strings.Builder
		m := &jobMeter{progressBar: progressBar{out: &out, terminal: terminal}}
		for i, job := range jobs {
			m.update(time.Unix(int64(1000+10*i), 0), job)
		}
		return out.String()
	}
	left := func(mib uint64) *adminpb.PlannerJob { return &adminpb.PlannerJob{Id: "j", RemainingBytes: mib << 20} }
	// A new sequencer at first reports no work, which must not count as progress afterwards.
	if got, want := show(false, left(1000), left(800), left(0), left(700)), `j: 0%, 0 B of 1000 MiB, time left unknown
j: 20%, 200 MiB of 1000 MiB, 20 MiB/s, 40s left
j: 100%, 1000 MiB of 1000 MiB, finishing
j: 30%, 300 MiB of 1000 MiB, 10 MiB/s, 1m10s left
`; got != want {
		t.Errorf("lines:\n%s", got)
	}
	// A command that joins a job late has seen none of its progress. A trickle, or a blocked job, gives no time.
	late := func(remaining uint64, blocked string) *adminpb.PlannerJob {
		return &adminpb.PlannerJob{Id: "j", RemainingBytes: remaining, TotalBytes: 1000 << 20, Blocked: blocked}
	}
	if got, want := show(false, late(500<<20, ""), late(500<<20-1000, ""), late(400<<20, ""), late(400<<20, "down")), `j: 50%, 500 MiB of 1000 MiB, time left unknown
j: 50%, 500 MiB of 1000 MiB, time left unknown
j: 60%, 600 MiB of 1000 MiB, 5120 KiB/s, 1m20s left
blocked: down
j: 60%, 600 MiB of 1000 MiB, time left unknown
`; got != want {
		t.Errorf("lines:\n%s", got)
	}
	got := show(true, &adminpb.PlannerJob{RemainingRanges: 40}, &adminpb.PlannerJob{RemainingRanges: 20})
	if !strings.Contains(got, "\r[==========          ]  50% 20 of 40 ranges, 2.0/s, 10s left") || strings.Contains(got, "\n") {
		t.Errorf("bar: %q", got)
	}
}
