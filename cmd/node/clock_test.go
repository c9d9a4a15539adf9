package node

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestClockSkewGaugeIsSecondsAheadOfTheDate(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	clock := clock.New(clock.Config{
		NodeID: 1, Logger: zap.NewNop(),
		Now: func() time.Time { return now },

		Members: func() []*placementpb.Node {
			return []*placementpb.Node{{NodeId: 2, Role: placementpb.MemberRole_MEMBER_ROLE_VOTER}}
		},
	})
	registry := prometheus.NewRegistry()
	registry.MustRegister(logging.Collector((&session{clock: clock}).collectClock))
	for _, skew := range []time.Duration{6 * time.Minute, -1500 * time.Millisecond, 0} {
		clock.Learn(&placementpb.ClockReading{Origin: 1, Date: now.Add(-skew).UnixNano()})
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		if got := families[0].Metric[0].GetGauge().GetValue(); got != skew.Seconds() {
			t.Errorf("a skew of %v shows as %v", skew, got)
		}
	}
}
