package main

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// hostile would clear the screen and begin a line.
const hostile = "\x1b[2J\n"

// statsAdmin answers with keys and names that must stay text.
type statsAdmin struct {
	adminpb.UnimplementedAdminServer
	adminpb.UnimplementedEventsServer
}

var deadNode = []*adminpb.ServerAnswer{{Id: 1, Name: "n1"}, {Id: 0xb, Name: "n2" + hostile, Error: "does not answer" + hostile}}

func (statsAdmin) ServerInfo(context.Context, *adminpb.ServerInfoRequest) (*adminpb.ServerInfoResponse, error) {
	return &adminpb.ServerInfoResponse{}, nil
}

func (statsAdmin) Usage(_ context.Context, r *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
	resp := &adminpb.UsageResponse{Revision: 9, Servers: deadNode, Root: &adminpb.UsageEntry{
		Prefix: r.Prefix, Keys: 1_000_001, Bytes: 50 << 20, OmittedKeys: 1_000_000, OmittedBytes: 49 << 20,
		Children: []*adminpb.UsageEntry{{Prefix: []byte("/a/\xff" + hostile), IsKey: true, Keys: 1, Bytes: 1 << 20}},
	}}
	switch string(r.Prefix) {
	case "/lost/":
		resp.MissingRanges = []uint64{4}
	case "/long/":
		long := strings.Repeat("x", 100)
		resp.Root.Children = []*adminpb.UsageEntry{{Prefix: []byte(long + "middle" + long), Truncated: true}}
	case "/pages/":
		resp.From, resp.Root.Next = r.From, append(r.From, hostile...)
	}
	return resp, nil
}

// Top names the order in a warning.
func (statsAdmin) Top(_ context.Context, r *adminpb.TopRequest) (*adminpb.TopResponse, error) {
	load := &adminpb.Traffic{Reads: 1234.4, Writes: 0.5, WriteBytes: 20 << 10, Work: 2000, ScannedKeys: 777}
	keys := []*adminpb.TopEntry{{Key: []byte("/a/" + hostile), IsRange: true, Traffic: load, RangeId: 7, Ranges: 3, Leader: "n1"}}
	clients := []*adminpb.TopEntry{{Address: "10.0.0.1", User: hostile, Traffic: load}, {Address: hostile, Traffic: load}}
	failures := []*adminpb.Failure{{Address: "10.0.0.2", User: "alice", Method: hostile, Reason: "permission denied", PerSecond: 20}}
	servers := append([]*adminpb.ServerAnswer{{Error: r.Order.String()}}, deadNode...)
	return &adminpb.TopResponse{Total: load, Prefixes: keys, Keys: keys, Clients: clients, Servers: servers, Calls: &adminpb.Calls{}, Failures: failures}, nil
}

func (statsAdmin) ListEvents(context.Context, *adminpb.ListEventsRequest) (*adminpb.ListEventsResponse, error) {
	lost := &adminpb.ClusterEvent{UnixMs: 1000, Late: true, Kind: "member-lost", Message: hostile, Observers: []uint64{1}}
	return &adminpb.ListEventsResponse{Events: []*adminpb.ClusterEvent{lost}, Servers: deadNode}, nil
}

func TestJSONDoesNotControlTheTerminal(t *testing.T) {
	const name = "é 😀\x7f\u009b2J\u202e\U000e0041\\"
	var out strings.Builder
	if err := writeJSON(&out, []string{name}); err != nil {
		t.Fatal(err)
	}
	var back []string
	want := "[\n  " + `"é 😀\u007f\u009b2J\u202e\udb40\udc41\\"` + "\n]\n"
	if out.String() != want || json.Unmarshal([]byte(want), &back) != nil || back[0] != name {
		t.Errorf("wrote %q, read %q", out.String(), back)
	}
}

func TestUsageTopAndEvents(t *testing.T) {
	endpoint := listen(t, func(s *grpc.Server) {
		adminpb.RegisterAdminServer(s, statsAdmin{})
		adminpb.RegisterEventsServer(s, statsAdmin{})
	})
	for _, c := range []struct {
		args string
		code int
		want []string
	}{
		{"usage /a/ --depth 2", 0, []string{`1000001 50 MiB "/a/"`, `1 1024 KiB "/a/\xff\x1b[2J\n" (key)`, "1000000 49 MiB (not listed)", "cut off", `(b) does not answer`}},
		{"usage -o json", 0, []string{`"omitted_keys": 1000000`, `"missing_ranges": []`}},
		{"usage /long/", 0, []string{"xmiddlex", `x" (truncated)`}},
		{"usage /lost/", exitNoAnswer, []string{"1000001", "exclude 1 unavailable ranges"}},
		{"usage /pages/ --from /pages/b", 0, []string{`continue with --from "/pages/b\x1b[2J\n"`}},
		{"usage /pages/ -o json", 0, []string{`"next": "G1sySgo="`}},
		{"usage /a/ --from /a/b", exitUsage, []string{"ignores --from"}},
		{"top", 0, []string{`20.0 10.0.0.2 user "alice" "\x1b[2J\n" permission denied`}},
		{"top -o json", 0, []string{`"reason": "permission denied", "per_second": 20`}},
		{"usage a b", exitUsage, nil},
		{"usage --depth -1", exitUsage, nil},
		{"top", 0, []string{"ORDER_WORK", `100% 777 0 1234 0.5 0 0 B 20 KiB 0 B "/a/\x1b[2J\n" (range) 7 (+2) n1`, `10.0.0.1 user "\x1b[2J\n"`, "does not answer"}},
		{"top -o json --sort writes", 0, []string{`"writes_per_second": 0.5`, `"is_range": true`}},
		{"top -o json", 0, []string{"ORDER_TOTAL", `"work_per_second": 2000`}},
		{"top -o json --sort work", 0, []string{"ORDER_WORK"}},
		{"cluster events", 0, []string{`1970-01-01T00:00:01Z or earlier member-lost n1 "\x1b[2J\n"`, "does not answer"}},
		{"cluster events split -o json", 0, []string{`"late": true`}},
		{"cluster events splits", exitUsage, []string{"unknown kind"}},
		{"cluster events --limit 1001", exitUsage, []string{"--limit must be"}},
		{"top --sort size", exitUsage, []string{"--sort must be"}},
		{"top --window 2m", exitUsage, []string{"--window must be"}},
	} {
		code, stdout, stderr := execute(t, "", append(strings.Fields(c.args), "--endpoints", endpoint)...)
		all := strings.Join(strings.Fields(stdout+stderr), " ")
		if code != c.code || strings.Contains(all, "\x1b") || strings.Contains(c.args, "json") && !json.Valid([]byte(stdout)) {
			t.Errorf("%s: exit code %d, output %q", c.args, code, all)
		}
		for _, want := range c.want {
			if !strings.Contains(all, want) {
				t.Errorf("%s: no %q in %q", c.args, want, all)
			}
		}
	}
}
