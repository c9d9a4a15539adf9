package config

import (
	"reflect"
	"testing"
)

func TestDurationsTakeDays(t *testing.T) {
	for _, name := range []string{"scrub-interval", "corrupt-check-time", "auto-compaction-retention", "grpc-keepalive-interval", "downgrade-check-time"} {
		want, _, _ := load(t, []string{"--" + name + "=48h"})
		if got, _, err := load(t, []string{"--" + name + "=2d"}); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("--%s=2d is not 48h: %v", name, err)
		}
	}
}
