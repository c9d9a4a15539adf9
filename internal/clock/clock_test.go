package clock

import (
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/wallclock"
)

// cluster has servers whose ids are their indexes. Those beyond the members are proxies.
type cluster struct {
	*testing.T
	elapsed time.Duration
	members []*placementpb.Node
	skews   []time.Duration
	clocks  []*Clock
}

var epoch = time.Unix(1_800_000_000, 0)

func newCluster(t *testing.T, members int, skews ...time.Duration) *cluster {
	c := &cluster{T: t, skews: skews, clocks: make([]*Clock, len(skews))}
	for i := range skews {
		c.restart(i)
	}
	for id := range uint64(members) {
		c.members = append(c.members, &placementpb.Node{NodeId: id, Role: placementpb.MemberRole_MEMBER_ROLE_VOTER})
	}
	return c
}

func (c *cluster) now(i int) time.Time {
	return wallclock.At(epoch.Add(c.elapsed+c.skews[i]), c.elapsed)
}

func (c *cluster) restart(i int) {
	c.clocks[i] = New(Config{
		NodeID: uint64(i), Logger: zap.NewNop(),
		Now:     func() time.Time { return c.now(i) },
		Members: func() []*placementpb.Node { return c.members },
	})
}

// round has every server ask the sequencer. Each message takes delay.
func (c *cluster) round(sequencer int, delay time.Duration) {
	for i, clock := range c.clocks {
		question := clock.Ask(true)
		c.elapsed += delay
		c.clocks[sequencer].Note(uint64(i), question)
		answer := c.clocks[sequencer].Answer(question)
		c.elapsed += delay
		clock.Learn(answer)
	}
}

func (c *cluster) settle(sequencer int) {
	for range 3 {
		c.elapsed += time.Second
		c.round(sequencer, 0)
	}
}

// want checks by how much both times are ahead of the true one, on every server.
func (c *cluster) want(steady, date time.Duration) {
	c.Helper()
	truth := epoch.Add(c.elapsed)
	for i, clock := range c.clocks {
		origin, elapsed := clock.Steady(c.now(i))
		gotSteady, gotDate := time.Unix(0, origin).Add(elapsed).Sub(truth), clock.Now().Sub(truth)
		if gotSteady != steady || gotDate != date || clock.Skew() != c.skews[i]-date {
			c.Errorf("server %d: steady time %v, date %v, skew %v; want %v and %v", i, gotSteady, gotDate, clock.Skew(), steady, date)
		}
	}
}

func TestOnlyAMajorityOfMembersMovesTheDate(t *testing.T) {
	c := newCluster(t, 3, time.Hour, 0, 0, time.Hour, time.Hour)
	c.settle(0)
	c.want(time.Hour, 0)
	c.skews[1] = -time.Minute
	c.want(time.Hour, 0)
	c.settle(1)
	c.want(time.Hour, 0)
	c.skews[2] = -time.Hour
	c.settle(2)
	c.want(time.Hour, -time.Minute)
}

func TestRestartedSequencerContinuesTheTimes(t *testing.T) {
	c := newCluster(t, 2, 0, 0)
	c.settle(0)
	c.skews[0] = time.Hour
	c.restart(0)
	c.settle(0)
	c.want(0, 0)
}

func TestSlowMessagesAreNotSkew(t *testing.T) {
	c := newCluster(t, 3, 0, 0, 0)
	for _, delay := range []time.Duration{3 * time.Second, time.Hour, 2 * time.Second} {
		c.round(0, delay)
		c.want(0, 0)
	}
}

func TestSingleNodeFollowsItsWallClockWithoutMessages(t *testing.T) {
	c := newCluster(t, 1, 0)
	c.settle(0)
	c.skews[0] = -time.Hour
	c.want(0, -time.Hour)
}
