package main

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// recordingAdmin has ranges 1 to 3, which begin at "", "b" and "m". Like release 0.9.0, it lists all whatever is asked.
type recordingAdmin struct {
	*fakeAdmin
	version placementpb.Version
	// changed is the last request that would change something.
	changed proto.Message
}

func serveRecording(t *testing.T) (*recordingAdmin, string) {
	s := &recordingAdmin{fakeAdmin: newFakeAdmin(), version: placementpb.RulesVersion}
	addr := listen(t, func(g *grpc.Server) { adminpb.RegisterAdminServer(g, s) })
	for _, key := range []string{"b", "m"} {
		if _, err := s.fakeAdmin.SplitRange(t.Context(), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}}); err != nil {
			t.Fatal(err)
		}
	}
	return s, addr
}

func (s *recordingAdmin) record(r proto.Message) (*adminpb.JobProgress, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed = r
	return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_DONE, Preview: &adminpb.PlacementPreview{
		Nodes: []*adminpb.NodeData{{NodeId: 0xdef, Name: "n2", BytesBefore: 20 << 20, BytesAfter: 30 << 20}}, After: &adminpb.FailuresSurvived{Nodes: 1},
	}}, nil
}

func (s *recordingAdmin) take() (r proto.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, s.changed = s.changed, nil
	return r
}

func (s *recordingAdmin) ListRanges(ctx context.Context, r *adminpb.ListRangesRequest) (*adminpb.ListRangesResponse, error) {
	list, err := s.fakeAdmin.ListRanges(ctx, r)
	list.Ranges[1].WritesPerSecond, list.Ranges[2].WritesPerSecond, list.Ranges[2].Rule = new(float32(5)), new(float32(700)), "events"
	return list, err
}

func (s *recordingAdmin) UpgradeStatus(context.Context, *adminpb.UpgradeStatusRequest) (*adminpb.UpgradeStatusResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &adminpb.UpgradeStatusResponse{ClusterVersion: uint32(s.version)}, nil
}

func (s *recordingAdmin) ListRules(context.Context, *adminpb.ListRulesRequest) (*adminpb.ListRulesResponse, error) {
	return &adminpb.ListRulesResponse{Rules: []*adminpb.RuleStatus{{Rule: &adminpb.PlacementRule{Replicas: 3}, Nodes: 6}}}, nil
}

func (s *recordingAdmin) MoveRange(_ context.Context, r *adminpb.MoveRangeRequest) (*adminpb.JobProgress, error) {
	return s.record(r)
}

func (s *recordingAdmin) MergeRange(_ context.Context, r *adminpb.MergeRangeRequest) (*adminpb.JobProgress, error) {
	return s.record(r)
}

func (s *recordingAdmin) DrainNode(_ context.Context, r *adminpb.DrainNodeRequest) (*adminpb.JobProgress, error) {
	return s.record(r)
}

func (s *recordingAdmin) ScatterRanges(_ context.Context, r *adminpb.ScatterRangesRequest) (*adminpb.JobProgress, error) {
	return s.record(r)
}

func (s *recordingAdmin) SplitRange(_ context.Context, r *adminpb.SplitRangeRequest) (*adminpb.SplitRangeResponse, error) {
	_, err := s.record(r)
	return &adminpb.SplitRangeResponse{}, err
}

func TestRangesAreFoundByKeyAndActedOn(t *testing.T) {
	s, addr := serveRecording(t)
	keys := func(texts ...string) [][]byte { return each(texts, func(text string) []byte { return []byte(text) }) }
	for _, c := range []struct {
		args    string
		code    int
		output  string
		request proto.Message
	}{
		{"range list --key b", 0, `RULE 2 "b" "m" 2 false 10 2048 41 - n1 - - 5.0 -|`, nil},
		{"range list --key 00 --key-format hex", 0, `RULE 1 - "b" 2 true 10 2048 41 n1 n1 - - - -|`, nil},
		{"range list --prefix l", 0, `RULE 2 "b" "m" 2 false 10 2048 41 - n1 - - 5.0 -|`, nil},
		{"range list --sort writes", 0, `RULE 3 "m" - 1 false 10 2048 41 - n1 - - 700 events 2 "b"`, nil},
		{"range list --key a --prefix a", exitUsage, "exclude each other", nil},
		{"range list --key a --key b", exitUsage, "names one range", nil},
		{"range describe --key z", 0, "range 3 ", nil},
		{"range describe 1 --key z", exitUsage, "received 2, counting --key as the ID", nil},
		{"range move --key z n1", exitUsage, "received 2, counting --key as the ID", nil},
		{"range describe --cert c.crt --key z", exitUsage, "the first --key is the private key of the certificate", nil},
		{"range transfer-leader --key a n2", 0, "node n2 leads range 1", nil},
		{"range move --key c n1 n2 --allow-fewer-failures", 0, "Moved range 2 from n1 to n2", &adminpb.MoveRangeRequest{RangeId: 2, FromNodeId: 0xabc, ToNodeId: 0xdef, AllowFewerFailures: true}},
		{"range merge --key c", 0, "into range 2", &adminpb.MergeRangeRequest{RangeId: 2}},
		{"range split --key c --by load", 0, "", &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_RangeId{RangeId: 2}, ByLoad: true}},
		{"range split --key c", exitUsage, "give it without --key", nil},
		{"range split c --by load", exitUsage, "--by halves one range", nil},
		{"range scatter --prefix m", 0, `The prefix "m" is spread as 1 range.`, &adminpb.ScatterRangesRequest{Prefix: []byte("m")}},
		{"range scatter --prefix m -o json", 0, `{ "prefix": "bQ==", "ranges": [ { "id": 3,`, &adminpb.ScatterRangesRequest{Prefix: []byte("m")}},
		{"range scatter --prefix m --pattern hex", 0, "", &adminpb.ScatterRangesRequest{Prefix: []byte("m"), Boundaries: keys("m8")}},
		{"range scatter --prefix m --pattern 000..999 --ranges 4", 0, "", &adminpb.ScatterRangesRequest{Prefix: []byte("m"), Boundaries: keys("m25", "m5", "m75")}},
		{"range scatter --prefix m --at m,1", 0, "", &adminpb.ScatterRangesRequest{Prefix: []byte("m"), Boundaries: keys("m,1")}},
		{"range scatter", exitUsage, "prefix", nil},
		{"range scatter --prefix m --at m1 --ranges 3", exitUsage, "none of the others", nil},
		{"range scatter --prefix m --ranges 1000000", exitUsage, "between 1 and 1024", nil},
		{"range scatter --prefix m --pattern names", exitUsage, "not one of hex", nil},
		{"node drain n1 --dry-run -o json", 0, `"state": "planned", "job_id": "", "node_id": 2748, "preview": {`, &adminpb.DrainNodeRequest{NodeId: 0xabc, DryRun: true}},
		{"node drain n1 --dry-run", 0, "Survives 1 node failure (before: 0 node failures) NODE DATA BEFORE DATA AFTER n2 20 MiB 30 MiB", &adminpb.DrainNodeRequest{NodeId: 0xabc, DryRun: true}},
	} {
		code, stdout, stderr := execute(t, "", strings.Fields(c.args+" --endpoints "+addr)...)
		all := strings.Join(strings.Fields(stdout+stderr), " ") + "|"
		if got := s.take(); code != c.code || !strings.Contains(all, c.output) || !proto.Equal(got, c.request) {
			t.Errorf("%s: code %d, request %v, output %s", c.args, code, got, all)
		}
	}
}

// An earlier release would drain the node, or split by size.
func TestFlagsThatAnEarlierReleaseIgnoresAreNotSent(t *testing.T) {
	s, addr := serveRecording(t)
	s.mu.Lock()
	s.version = placementpb.RulesVersion - 1
	s.mu.Unlock()
	for _, args := range []string{"node drain n1 --dry-run", "range split --id 1 --by load"} {
		if code, _, stderr := execute(t, "", strings.Fields(args+" --endpoints "+addr)...); code != exitPrecondition || s.take() != nil {
			t.Errorf("%s: code %d, %s", args, code, stderr)
		}
	}
}

func TestKeyFlagStillNamesThePrivateKey(t *testing.T) {
	for _, c := range []struct{ environ, args, private, key string }{
		{"", "--key k", "", "k"},
		{"", "--key p --cert c", "p", ""},
		{"", "--cert c --key p --key k", "p", "k"},
		{"ETCDCTL_CERT=c", "--key p", "p", ""},
		{"ETCDCTL_CERT=c ETCDCTL_KEY=e", "--key k", "e", "k"},
		{"ETCDCTL_CERT=c ETCDCTL_KEY=e", "--cert d --key p", "p", ""},
	} {
		a := &app{stdout: new(bytes.Buffer), environ: strings.Fields(c.environ)}
		cmd, _, err := a.rootCommand().Find([]string{"range", "list"})
		if err == nil {
			err = cmd.ParseFlags(strings.Fields(c.args))
		}
		if err != nil || cmd.ValidateArgs(nil) != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		for _, conn := range a.connections {
			if conn.flags == cmd.Parent().PersistentFlags() && (conn.readEnvironment() != nil || conn.key != c.private) {
				t.Errorf("%+v: the private key is %q", c, conn.key)
			}
		}
		if got := cmd.Flags().Lookup("key").Value.String(); got != "["+c.key+"]" {
			t.Errorf("%+v: the keys are %s", c, got)
		}
	}
}
