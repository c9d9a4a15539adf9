package main

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// scriptedPreflight answers with an error, or a CheckFollowingResponse in the text format.
type scriptedPreflight struct {
	adminpb.UnimplementedPreflightServer
	answer any
}

func (s scriptedPreflight) CheckFollowing(context.Context, *adminpb.CheckFollowingRequest) (*adminpb.CheckFollowingResponse, error) {
	if err, failed := s.answer.(error); failed {
		return nil, err
	}
	resp := new(adminpb.CheckFollowingResponse)
	return resp, prototext.Unmarshal([]byte(s.answer.(string)), resp)
}

func TestFindingsArePrintedAndStopOnlyTheCheck(t *testing.T) {
	const (
		warning = `findings {id: "quotas" severity: SEVERITY_WARNING message: "a\x1b" remedy: "Copy."} `
		failure = `findings {id: "refused" severity: SEVERITY_ERROR message: "no"} `
		fence   = `findings {id: "fence-suspends-auth" severity: SEVERITY_WARNING} `
		clients = `findings {id: "direct-clients" severity: SEVERITY_WARNING flag: "allow-direct-clients"} `
		printed = "Warning (quotas): \"a\\x1b\"\n  Copy.\n"
	)
	for _, tc := range []struct {
		line           string
		check          any
		code           int
		stdout, stderr string
	}{
		{"check", "", 0, "found nothing", ""},
		{"check --source a:1 --forward", warning, 0, printed, ""},
		{"check", failure + warning, exitPrecondition, "Error (refused): no\n" + printed, "found an error"},
		{"check -o json", failure, exitPrecondition, `"severity": "error"`, "found an error"},
		{"check -o json", "", 0, `"findings": []`, ""},
		{"check", clients, 0, "unless --allow-direct-clients accepts it", ""},
		{"check -o json", clients, 0, `"flag": "allow-direct-clients"`, ""},
		{"check --forward", "", exitUsage, "", "give --source"},
		{"start --source a:1", failure + warning, 0, "Following", printed},
		{"start --source a:1", status.Error(codes.Unavailable, "busy"), 0, "Following", "got no answer: busy"},
		{"promote", warning, 0, "Promoted", printed},
		{"promote -o json", fence, 0, `"step": "done"`, "Stop etcd now"},
		{"promote", status.Error(codes.Internal, "broken"), 0, "Promoted", "Stop etcd now"},
	} {
		standby := &scriptedStandby{script: []any{`phase: FOLLOW_PHASE_FOLLOWING source_version: "3.4.16" promotion {step: STEP_DONE held_unix_ms: 1}`}}
		addr := listen(t, func(g *grpc.Server) {
			adminpb.RegisterAdminServer(g, newFakeAdmin())
			adminpb.RegisterFollowServer(g, standby)
			adminpb.RegisterPreflightServer(g, scriptedPreflight{answer: tc.check})
		})
		code, stdout, stderr := execute(t, "", strings.Fields("follow "+tc.line+" --dial-timeout 1m --endpoints "+addr)...)
		if code != tc.code || !strings.Contains(stdout, tc.stdout) || !strings.Contains(stderr, tc.stderr) || tc.stderr == "" && stderr != "" {
			t.Errorf("%q: exit code %d, stdout %q, stderr %q", tc.line, code, stdout, stderr)
		}
	}
}
