package schedule

import (
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/memstore"
)

func TestAgeIsRightSoonAfterTheDateJumps(t *testing.T) {
	for _, jump := range []time.Duration{8 * time.Hour, -8 * time.Hour} {
		t.Run(fmt.Sprint(jump), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := startEmptyClusterEvery(t, 1, memstore.New(time.Now), time.Hour)
				pass(10 * time.Minute)
				c.ahead.Store(int64(jump))
				pass(3 * poll)
				state := c.progress.State()
				if dated := c.date(time.Now()).Sub(time.UnixMilli(state.SuccessUnixMs)); dated < 0 || dated > 3*poll {
					t.Errorf("the last success is dated %v ago", dated)
				}
				pass(10 * time.Minute)
				if file := c.progress.State().File; file != state.File {
					t.Errorf("%s follows %s before the interval has passed", file, state.File)
				}
			})
		})
	}
}

func TestDateThatIsSetBackHidesNoStaleBackup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startEmptyCluster(t, 1, memstore.New(time.Now))
		pass(interval / 2)
		c.cutOff.Store(true)
		c.ahead.Store(int64(-8 * time.Hour))
		pass(time.Hour)
		if age := c.progress.State().Age(c.date(time.Now())); age < time.Hour {
			t.Errorf("after an hour without a backup, the age is %v", age)
		}
	})
}
