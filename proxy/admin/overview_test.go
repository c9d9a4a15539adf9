package admin

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// The page tells unknown jobs from none by the absence of their part.
func TestOverviewOmitsOnlyUnknownJobs(t *testing.T) {
	for _, c := range []struct {
		jobs *adminpb.ListJobsResponse
		want []string
	}{
		{nil, []string{"ranges", "status"}},
		{&adminpb.ListJobsResponse{}, []string{"jobs", "ranges", "status"}},
	} {
		overview := &ConsoleOverview{Status: &adminpb.ClusterStatusResponse{Health: "healthy"}, Ranges: &adminpb.RangeMapResponse{}, Jobs: c.jobs}
		encoded, err := overview.encode()
		if err != nil {
			t.Fatal(err)
		}
		var parts map[string]map[string]any
		if err := json.Unmarshal(encoded, &parts); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(slices.Sorted(maps.Keys(parts)), c.want) || parts["status"]["health"] != "healthy" || parts["ranges"]["columns"] == nil {
			t.Errorf("got %s, want the parts %v", encoded, c.want)
		}
	}
}
