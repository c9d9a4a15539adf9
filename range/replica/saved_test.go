package replica

import (
	"bytes"
	"math"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestRangeStateIsEncodedAsProtobufDoes(t *testing.T) {
	for _, resolved := range []int64{-1, 0, 1, 127, 128, 1 << 32, math.MaxInt64} {
		want, err := proto.Marshal(&rangepb.RangeState{Format: rangeStateFormat, Resolved: resolved})
		if got := appendRangeState(nil, resolved); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%d: got %x, want %x (%v)", resolved, got, want, err)
		}
	}
}
