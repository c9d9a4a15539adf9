package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

// scriptedStandby answers each call from a script, whose last answer repeats. An answer is an error
// or a FollowStatus in the text format.
type scriptedStandby struct {
	adminpb.UnimplementedFollowServer
	pb.UnimplementedAuthServer
	mu     sync.Mutex
	script []any
	calls  []proto.Message
}

func serveStandby(t *testing.T, script ...any) (*scriptedStandby, string) {
	s := &scriptedStandby{script: script}
	return s, listen(t, func(g *grpc.Server) {
		adminpb.RegisterAdminServer(g, newFakeAdmin())
		adminpb.RegisterFollowServer(g, s)
		pb.RegisterAuthServer(g, s)
	})
}

func (s *scriptedStandby) answer(r proto.Message) (*adminpb.FollowStatus, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.script[min(len(s.calls), len(s.script)-1)]
	s.calls = append(s.calls, r)
	if err, failed := next.(error); failed {
		return nil, err
	}
	st := &adminpb.FollowStatus{}
	return st, prototext.Unmarshal([]byte(next.(string)), st)
}

func (s *scriptedStandby) call(i int) proto.Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i >= len(s.calls) {
		return nil
	}
	return s.calls[i]
}

func (s *scriptedStandby) StartFollowing(_ context.Context, r *adminpb.StartFollowingRequest) (*adminpb.FollowStatus, error) {
	return s.answer(r)
}

func (s *scriptedStandby) GetFollowStatus(_ context.Context, r *adminpb.GetFollowStatusRequest) (*adminpb.FollowStatus, error) {
	return s.answer(r)
}

func (s *scriptedStandby) Promote(_ context.Context, r *adminpb.PromoteRequest) (*adminpb.FollowStatus, error) {
	return s.answer(r)
}

func (s *scriptedStandby) StopFollowing(_ context.Context, r *adminpb.StopFollowingRequest) (*adminpb.FollowStatus, error) {
	return s.answer(r)
}

func (s *scriptedStandby) Fence(_ context.Context, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	return s.answer(r)
}

func (s *scriptedStandby) Authenticate(_ context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if r.Name != "root" || r.Password != "SECRET" {
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	return &pb.AuthenticateResponse{Token: "token"}, nil
}

func TestFollowCommandsReportEachOutcome(t *testing.T) {
	const (
		source    = `source_cluster_id: 0xabc source_version: "3.5\x1b[2J" endpoints: "a\x1b:1" revision: 7 `
		loading   = source + `phase: FOLLOW_PHASE_LOADING load {stage: "download" done_bytes: 1024 total_bytes: 4096} `
		following = source + `phase: FOLLOW_PHASE_FOLLOWING node_id: 1 `
		comparing = following + `promotion {attempt: 2 step: STEP_COMPARING compared_keys: 5}`
		promoted  = `promotion {attempt: 2 step: STEP_DONE revision: 9 pause_ms: 31 compared_keys: 6}`
		failed    = `promotion {attempt: 2 step: STEP_FAILED error: "key \x1b differs" fence_token: 255 `
		start     = "start --source a:1 "
	)
	pair, large := certificates.NewAuthority(t).Issue(t, "follower", nil), filepath.Join(t.TempDir(), "large")
	certificates.Join(t, large, slices.Repeat([]string{pair.Cert}, 300)...)
	for _, tc := range []struct {
		line   string
		script []any
		code   int
		want   string
	}{
		{"status", []any{"revision: 3"}, 0, "State none Writes accepted Revision 3"},
		{"status", []any{following + `forward: true lag_revisions: 4 lag_ms: 1500 error: "\x1b]0;" stale: true`}, 0,
			`Writes forwarded Revision 7 Lag 4 revisions, 1.5 s Error "\x1b]0;" This server has no quorum`},
		{"status", []any{loading}, 0, "Load download: 25%, 1024 B of 4096 B"},
		{"status", []any{"phase: FOLLOW_PHASE_FENCED fence_token: 255"}, 0, "with token 255"},
		{"status", []any{following + "source_is_hawser: true " + failed + "fence_remains: true}"}, 0, `"hawser follow fence --release 255" against the source`},
		{"status -o json", []any{following + "lag_ms: 1500"}, 0, `"lag_revisions": 0, "lag_seconds": 1.5, "load": null`},
		{"status -o json", []any{loading}, 0, `"lag_seconds": null, "load": { "stage": "download", "done_bytes": 1024, "total_bytes": 4096 }`},
		{start, []any{loading}, 0, "Loading a snapshot of etcd"},
		{start + "--wait", []any{loading, loading + `error: "reset \x1b"`, rpctypes.ErrGRPCTimeout, "stale: true", following}, 0,
			`retrying: "reset \x1b" download: 25%, 1024 B of 4096 B no answer from the cluster; retrying Following etcd`},
		{start + "--wait", []any{loading, `phase: FOLLOW_PHASE_HALTED error: "restored \x1b"`}, exitPrecondition, `halted: "restored \x1b"`},
		{start + "--wait", []any{following + "source_revision: 9", following, loading, "phase: FOLLOW_PHASE_HALTED"}, exitPrecondition, "halted"},
		{start + "--wait", []any{"phase: FOLLOW_PHASE_FOLLOWING", following + "lag_ms: 2500", following}, 0, "catching up: 0 revisions, 2.5 s Following"},
		{start + "--wait", []any{loading, "phase: FOLLOW_PHASE_STOPPED"}, exitCancelled, `"stopped"`},
		{start + "--wait --retry-for 1ms", []any{loading, "stale: true"}, exitNoAnswer, "goes on without this command"},
		{start + "--wait --retry-for 1ms", []any{loading, following + `error: "full \x1b"`}, exitPrecondition, `keeps failing: "full \x1b"`},
		{start + "--wait --retry-for 1ms", []any{loading, `phase: FOLLOW_PHASE_LOADING error: "full"`, loading, `phase: FOLLOW_PHASE_LOADING error: "full" load {stage: "waiting"}`},
			exitPrecondition, "keeps failing: full"},
		{start + "--wait --retry-for 1ms", []any{loading + `error: "compacted"`, loading + `error: "compacted"`, loading + `error: "compacted"`, following}, 0, "Following etcd"},
		{start + "--wait --retry-for 1ms", []any{loading, `phase: FOLLOW_PHASE_LOADING error: "full" revision: 8`, `phase: FOLLOW_PHASE_LOADING error: "full" revision: 9`, following},
			0, "Following etcd"},
		{start + "--wait", []any{loading, rpctypes.ErrGRPCUserEmpty}, exitFailed, "replaces the users"},
		{start + "--wait --source-user root:SECRET", []any{loading, rpctypes.ErrGRPCUserEmpty, following}, 0, "Following etcd"},
		{start, []any{status.Error(codes.FailedPrecondition, "not empty \x1b")}, exitPrecondition, "not empty"},
		{start, []any{risk.Check(risk.New(risk.Discard, false, "5 keys \x1b"))}, exitNeedsConsent, "--discard accepts this"},
		{start, []any{rpctypes.ErrGRPCTimeout}, exitNoAnswer, "the change may have been made"},
		{"start", nil, exitUsage, "give --source"},
		{start + "--source-user root", nil, exitUsage, "with its password"},
		{start + "--source-password SECRET", nil, exitUsage, "with its password"},
		{start + "--source-cert c", nil, exitUsage, "together"},
		{start + "--source-cacert missing", nil, exitUsage, "--source-cacert: open missing"},
		{start + "--source-cacert /dev/zero", nil, exitUsage, "check that it is the right file"},
		{start + "--source-cacert " + large, nil, exitUsage, "more than 98304 bytes"},
		{start + "--source-cacert " + pair.Key, nil, exitUsage, "holds a private key, but no certificate"},
		{start + "--source-cacert /dev/null", nil, exitUsage, "is empty"},
		{start + "--source-cacert=-----BEGIN-SECRET", nil, exitUsage, "not its content"},
		{"promote", []any{comparing, comparing, rpctypes.ErrGRPCTimeout, promoted}, 0, "Promoted at revision 9, after comparing 6 keys. Requests were held for 31 ms."},
		{"promote", []any{comparing, failed + "fence_remains: true}", failed + "}"}, exitPrecondition, `"key \x1b differs" This cluster accepts no writes`},
		{"promote --retry-for 1ms", []any{comparing, failed + "fence_remains: true}", rpctypes.ErrGRPCTimeout}, exitPrecondition, `no other alarm than that of member 255.`},
		{"promote -o json", []any{comparing, failed + "}"}, exitPrecondition, `"step": "failed"`},
		{"promote", []any{comparing, following}, exitCancelled, "has replaced this promotion"},
		{"promote --force", []any{"promotion {attempt: 1 step: STEP_DONE forced: true revision: 7 bumped_to: 107 source_revision: 10 complete_unix_ms: 1000}"}, 0,
			"revision 10, 3 more than this copy. May be lost: whatever the source accepted after 1970-01-01T00:00:01"},
		{"promote --bump-revision 5", nil, exitUsage, "needs --force"},
		{"promote --force --bump-revision 0", nil, exitUsage, "above 0"},
		{"stop", []any{"phase: FOLLOW_PHASE_STOPPED " + failed + "fence_remains: true}"}, 0, "Warning: The source may still be fenced"},
		{"fence", []any{"phase: FOLLOW_PHASE_FENCED revision: 4"}, 0, "Fenced at revision 4."},
		{"fence --release 255", []any{""}, 0, "not fenced"},
		{"fence --release 255", []any{"phase: FOLLOW_PHASE_FENCED"}, exitPrecondition, "still fenced"},
		{"fence --release=", nil, exitUsage, "--release"},
	} {
		_, addr := serveStandby(t, tc.script...)
		var out strings.Builder
		code := (&app{stdout: &out, stderr: &out}).run(strings.Fields("follow " + tc.line + " --dial-timeout 1m --command-timeout 1m --endpoints " + addr))
		got := strings.Join(strings.Fields(out.String()), " ")
		if code != tc.code || !strings.Contains(got, tc.want) || strings.Contains(got, "\x1b") || strings.Contains(got, "SECRET") {
			t.Errorf("%q: exit code %d and %q, want %d and %q", tc.line, code, got, tc.code, tc.want)
		}
	}
}

func TestFollowCommandsSendTheirFlags(t *testing.T) {
	dir := t.TempDir()
	ca := certificates.NewAuthority(t)
	pair, contents := ca.Issue(t, "follower", nil), ""
	for name, file := range map[string]string{"ca": ca.File, "cert": pair.Cert, "key": pair.Key} {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		contents += fmt.Sprintf("%s_pem: %q ", name, content)
		certificates.Join(t, filepath.Join(dir, name), file)
	}
	certificates.Join(t, filepath.Join(dir, "ca"), ca.File, pair.Key) // A key in the bundle must not be sent.
	const start = "start --source a:1 "
	for _, tc := range []struct{ line, environ, want string }{
		{start + "--source b:2,c:3 --forward --replace-auth", "ETCDCTL_USER=root:SECRET", `source {endpoints: ["a:1", "b:2", "c:3"]} forward: true replace_auth: true`},
		{start + "--source-cacert DIR/ca --source-cert DIR/cert --source-key DIR/key --source-insecure-skip-tls-verify", "",
			`source {endpoints: "a:1" ` + contents + `insecure_skip_verify: true}`},
		{start + "--source-user u:p:q", "HAWSER_SOURCE_USER=v HAWSER_SOURCE_PASSWORD=r", `source {endpoints: "a:1" login: "u" password: "p:q"}`},
		{start + "--source-user u:v --source-password p", "", `source {endpoints: "a:1" login: "u:v" password: "p"}`},
		{start, "HAWSER_SOURCE_USER=v HAWSER_SOURCE_PASSWORD=r", `source {endpoints: "a:1" login: "v" password: "r"}`},
		{start + "--allow-anonymous --skip-version-check", "", `source {endpoints: "a:1" skip_version_check: true} allow_anonymous: true`},
		{start + "--discard", "", `source {endpoints: "a:1"} discard: true`},
		{"promote", "", ""},
		{"promote --allow-direct-clients --allow-auth-bypass", "", "allow_direct_clients: true allow_auth_bypass: true"},
		{"promote --force", "", "force: true"},
		{"fence --release 255", "", "token: 255 release: true"},
	} {
		s, addr := serveStandby(t, "phase: FOLLOW_PHASE_FOLLOWING promotion {step: STEP_DONE}")
		args := strings.Fields("follow " + tc.line + " --dial-timeout 1m --endpoints " + addr)
		for i := range args {
			args[i] = strings.Replace(args[i], "DIR", dir, 1)
		}
		var out strings.Builder
		if code := (&app{stdout: &out, stderr: &out, environ: strings.Fields(tc.environ)}).run(args); code != 0 {
			t.Fatalf("%q: exit code %d: %s", tc.line, code, &out)
		}
		want := s.call(0).ProtoReflect().New().Interface()
		if err := prototext.Unmarshal([]byte(tc.want), want); err != nil || !proto.Equal(s.call(0), want) {
			t.Errorf("%q sent %v, want %s (%v)", tc.line, s.call(0), tc.want, err)
		}
	}
}

// A server that is cut off still answers, with the state from before the promotion.
func TestPromotionIsAwaitedOnAnotherEndpointAndNotRequestedAgain(t *testing.T) {
	_, first := serveStandby(t, "promotion {attempt: 1 step: STEP_COMPARING}", "phase: FOLLOW_PHASE_FOLLOWING stale: true")
	other, second := serveStandby(t, "promotion {attempt: 1 step: STEP_DONE}")
	code, stdout, stderr := execute(t, "", "follow", "promote", "--dial-timeout", "1m", "--endpoints", first+","+second)
	if _, polled := other.call(0).(*adminpb.GetFollowStatusRequest); code != 0 || !polled || !strings.HasPrefix(stdout, "Promoted") {
		t.Errorf("code %d, stdout %q, stderr %q, second server got %T", code, stdout, stderr, other.call(0))
	}
}

// The server looks for direct clients on purpose, so that time is added to the timeout wherever that comes from.
func TestPromotionOutlastsTheTimeoutOfTheEnvironment(t *testing.T) {
	left := make(chan time.Duration, 1)
	addr := listen(t, func(g *grpc.Server) {
		adminpb.RegisterAdminServer(g, newFakeAdmin())
		adminpb.RegisterFollowServer(g, &scriptedStandby{script: []any{`promotion {step: STEP_DONE}`}})
	}, grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if end, _ := ctx.Deadline(); info.FullMethod == adminpb.Follow_Promote_FullMethodName {
			left <- time.Until(end)
		}
		return handle(ctx, req)
	}))
	var out strings.Builder
	a := &app{stdout: &out, stderr: &out, environ: []string{"ETCDCTL_COMMAND_TIMEOUT=1h"}}
	if code := a.run([]string{"follow", "promote", "--dial-timeout", "1m", "--endpoints", addr}); code != 0 {
		t.Fatalf("exit code %d: %s", code, &out)
	}
	if got := <-left; got <= time.Hour {
		t.Errorf("the promotion has %v", got)
	}
}
