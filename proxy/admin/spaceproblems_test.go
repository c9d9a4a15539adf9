package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestStatusNamesWhatHoldsTheSpace(t *testing.T) {
	const mib = 1 << 20
	var got []string
	for _, p := range slices.Concat(
		ownerProblems(
			[]*placementpb.Tenant{{Name: "small"}, {Name: "full"}, {Name: "hog"}, nil},
			[]usage.Result{{Live: mib}, {Live: 20 * mib}, {Live: mib, History: 40 * mib}, {History: 10 * mib}},
		),
		ownerProblems([]*placementpb.Tenant{{Name: "compacted"}}, []usage.Result{{Unfreed: mib}}),
		holdProblems([]*placementpb.Hold{{Owner: "backup", Revision: 9}, {Owner: "standby", Revision: 7}}),
		rangeProblems([]*adminpb.Problem{
			{Kind: "ranges-unavailable", RangeIds: []uint64{5, 3}}, {Kind: "replicas-corrupt", RangeIds: []uint64{3}}, {Kind: "ranges-under-replicated", RangeIds: []uint64{1}},
		}),
		rangeProblems(nil),
	) {
		first, _, _ := strings.Cut(p.Message, ". ")
		got = append(got, fmt.Sprintf("%s: %s: %s", p.Kind, first, p.Command))
	}
	want := []string{
		"space-held-by-tenant: Tenant hog holds 40.0 MiB of history and 1.0 MiB of live data: hawser tenant compact hog",
		"space-held-by-tenant: Tenant full holds 0.0 MiB of history and 20.0 MiB of live data: hawser usage --depth 2",
		"space-held-outside-tenants: The keys outside all tenants hold 10.0 MiB of history and 0.0 MiB of live data: hawser usage --depth 2",
		`space-held-by-hold: The hold of "standby" keeps compacted history after revision 7: hawser cluster get backup-hold`,
		`space-held-by-hold: The hold of "backup" keeps compacted history after revision 9: hawser cluster get backup-hold`,
		"space-held-by-range: Compacted history may stay on disk until these unavailable or corrupt ranges are repaired: [3 5]: hawser range describe 3",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
