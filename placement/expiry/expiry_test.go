package expiry

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestLeasesAreRevokedTogetherOrApartAndNeverTwiceAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var calls []string
		record := func(call string) {
			mu.Lock()
			defer mu.Unlock()
			calls = append(calls, call)
		}
		var pending sync.Map
		r := &Revoker{Logger: zap.NewNop(), Revoke: func(leases []int64, _ func(func()), done func(error)) func() {
			name := fmt.Sprint(leases)
			record("revoke " + name)
			pending.Store(name, done)
			return func() { record("cancel " + name) }
		}}
		finish := func(name string, err error) {
			done, _ := pending.Load(name)
			done.(func(error))(err)
		}
		expect := func(want ...string) {
			t.Helper()
			synctest.Wait()
			if slices.Sort(calls); !slices.Equal(calls, want) {
				t.Fatalf("calls %q, want %q", calls, want)
			}
			calls = nil
		}
		g := background.NewGroup(background.System{})
		defer g.Stop()
		r.Start(g)

		r.Expired([]int64{1, 2, 3})
		r.Expired([]int64{2})
		r.Expired([]int64{3, 4})
		expect("revoke [1 2 3]", "revoke [4]")
		finish("[1 2 3]", errors.New("one lease has keys in a corrupt range"))
		expect("revoke [1]", "revoke [2]", "revoke [3]")
		r.Expired([]int64{1, 2, 3})
		finish("[2]", errors.New("corrupt"))
		finish("[4]", nil)
		expect()
		r.Expired([]int64{1, 2, 4})
		expect("revoke [2 4]")
		g.Stop()
		r.Expired([]int64{5})
		expect("cancel [1]", "cancel [2 4]", "cancel [3]")
	})
}

func TestALeaseThatFindsNoRoomIsTriedAgainAFewTimes(t *testing.T) {
	for rejections, want := range map[int32]int32{0: 1, 1: 2, 100: 1 + busyRetries} {
		bubble.Test(t, func(t *testing.T) {
			busy := errors.New("busy")
			var calls atomic.Int32
			r := &Revoker{Logger: zap.NewNop(), Busy: busy, Revoke: func(_ []int64, _ func(func()), done func(error)) func() {
				if calls.Add(1) <= rejections {
					done(busy)
				} else {
					done(nil)
				}
				return func() {}
			}}
			g := background.NewGroup(background.System{})
			defer g.Stop()
			r.Start(g)
			r.Expired([]int64{1})
			<-time.After(time.Minute)
			if got := calls.Load(); got != want {
				t.Errorf("%d calls with %d rejections, want %d", got, rejections, want)
			}
		})
	}
}
