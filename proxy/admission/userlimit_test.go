package admission

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestRates(t *testing.T) {
	var l UserLimiter
	policy := &placementpb.Policy{Limits: []*placementpb.UserLimit{
		{User: "bytes", BytesPerSecond: proto.Int64(1000)}, {User: "requests", RequestsPerSecond: proto.Int64(10)}, {User: "watchers", Watchers: proto.Int64(1)},
	}}
	l.Set(policy)
	now := time.Unix(1000, 0)
	admitted := func(user string, after time.Duration, bytes, want int) {
		t.Helper()
		now = now.Add(after)
		got := 0
		for range 100 {
			if l.Rate(user).Admit(now, bytes) {
				got++
			}
		}
		if got != want {
			t.Errorf("%s after %v: %d were admitted, want %d", user, after, got, want)
		}
	}
	admitted("requests", 0, 1<<20, 10)
	l.Set(policy)
	admitted("requests", 0, 0, 0)
	admitted("requests", 500*time.Millisecond, 0, 5)
	admitted("requests", time.Hour, 0, 10)

	admitted("bytes", 0, 400, 3)
	admitted("bytes", time.Hour, 3000, 1)
	l.Rate("bytes").Spend(now, 0, 1000)
	admitted("bytes", 3*time.Second, 1, 0)
	admitted("bytes", time.Second/2, 100, 5)

	if l.Rate("watchers") != nil || l.Rate("") != nil {
		t.Error("a user without a rate limit has one")
	}
	if l.Set(nil); l.LimitsRates() {
		t.Error("rates are limited without a policy")
	}
}
