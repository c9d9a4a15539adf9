package proxy

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// etcd's client repeats an Unavailable read after 25 ms, and logs each attempt.
func TestFailedHealthProbeIsNotRepeatedAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const etcdctlTimeout = 5 * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), etcdctlTimeout)
		defer cancel()
		began, attempts := time.Now(), 0
		for ; ctx.Err() == nil && attempts < 100; attempts++ {
			if err := awaitProbe(ctx, behindForEver{}, 1); !errors.Is(err, ErrCatchingUp) {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); attempts > 10 || took > etcdctlTimeout {
			t.Errorf("%d attempts in %v", attempts, took)
		}
	})
}

type behindForEver struct{ Readiness }

func (behindForEver) Await(context.Context, int64) error { return ErrCatchingUp }
