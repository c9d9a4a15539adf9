package preflight

import (
	"errors"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// tests/e2e/follow has the findings that a small real cluster can show.
func TestFindings(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(*Facts)
		want []string
	}{
		"nothing":                 {func(*Facts) {}, nil},
		"compacted by itself":     {func(f *Facts) { f.Source.Compacted = true }, []string{"auto-compaction"}},
		"compacted by a client":   {func(f *Facts) { f.Source.Compacted, f.Source.Endpoints[0].Metrics.Compactions = true, 1 }, nil},
		"compacted on both sides": {func(f *Facts) { f.Source.Compacted, f.Cluster.AutoCompaction = true, true }, nil},
		"more data than quota":    {func(f *Facts) { f.Source.UsedBytes, f.Cluster.QuotaBytes = 2, 1 }, []string{"backend-quota"}},
		"a rule that is missing": {func(f *Facts) {
			f.Source.Rules = []*adminpb.RuleStatus{{Rule: &adminpb.PlacementRule{Name: "events"}}}
		}, []string{"rules"}},
		"the same rules": {func(f *Facts) {
			f.Source.Rules = []*adminpb.RuleStatus{{Rule: &adminpb.PlacementRule{Name: "default"}}, {Rule: &adminpb.PlacementRule{Name: "events"}}}
			f.Cluster.Rules = &placementpb.Rules{Rules: []*placementpb.Rule{{Name: "events", Prefix: []byte("e")}}}
		}, nil},
		"one member twice": {func(f *Facts) {
			f.Source.Members, f.Source.Endpoints = 2, slices.Repeat(f.Source.Endpoints, 2)
		}, []string{"members-missing"}},
		"upgraded to 3.8":   {func(f *Facts) { f.Source.StorageVersion = "3.8.0" }, []string{"storage-version"}},
		"certificate users": {func(f *Facts) { f.Source.AuthEnabled, f.Source.WantsCertificate = true, true }, []string{"certificate-users-unknown"}},
		"no metrics": {func(f *Facts) {
			f.Status, f.Source.Compacted, f.Source.Endpoints[0] = new(adminpb.FollowStatus), true, Endpoint{MetricsErr: errors.New("404")}
		}, []string{"clients-unknown", "unchecked"}},
		"no clients":               {func(f *Facts) { f.Status = new(adminpb.FollowStatus) }, []string{"no-direct-clients"}},
		"a member without metrics": {func(f *Facts) { f.Status, f.Source.Members = new(adminpb.FollowStatus), 2 }, []string{"members-missing", "clients-unknown"}},
		"streams of unknown origin": {func(f *Facts) {
			f.Status, f.Source.Endpoints[0].Metrics.MaybeKeepAliveStreams = new(adminpb.FollowStatus), 1
		}, []string{"clients-unknown"}},
		"only a proxy, and an error": {func(f *Facts) {
			f.Status, f.Source.Proxy, f.Source.Endpoints[0] = &adminpb.FollowStatus{Error: "full"}, true, Endpoint{Proxy: true}
		}, []string{"grpc-proxy", "failing", "clients-unknown"}},
	} {
		facts := Facts{
			Cluster: Cluster{ScheduledBackups: true},
			Source:  &Source{SourceIdentity: standby.SourceIdentity{Version: "3.7.3"}, Members: 1, Endpoints: []Endpoint{{MemberID: 1, Metrics: new(SourceMetrics)}}},
		}
		c.edit(&facts)
		var got []string
		for _, f := range Findings(facts) {
			got = append(got, f.Id)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
