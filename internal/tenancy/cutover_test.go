package tenancy

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestEarlierCutoverCountsOnlyWhereItEndsAndUntilAChange(t *testing.T) {
	keys := [][]byte{[]byte("old")}
	earlier := &placementpb.Cutover{First: 5, Last: 10, Keys: keys, HasKeys: true}
	for name, c := range map[string]struct {
		earlier       *placementpb.Cutover
		from, changed int64
		want          *placementpb.Cutover
	}{
		"no change":      {earlier, 10, 0, &placementpb.Cutover{First: 5, Last: 20, Keys: keys, HasKeys: true}},
		"a later change": {earlier, 10, 12, &placementpb.Cutover{First: 12, Last: 20, Keys: [][]byte{[]byte("new")}, HasKeys: true}},
		"a checkpoint that release 0.7.0 has advanced": {earlier, 15, 0, &placementpb.Cutover{First: 15, Last: 20, HasKeys: true}},
		"no record": {nil, 10, 0, &placementpb.Cutover{First: 10, Last: 20, HasKeys: true}},
	} {
		var tracker CutoverTracker
		if c.changed != 0 {
			tracker.Note(c.changed, []byte("new"))
		}
		if got := tracker.Continue(c.earlier, c.from, 20, true); !proto.Equal(got, c.want) {
			t.Errorf("%s: got {%v}, want {%v}", name, got, c.want)
		}
	}
}
