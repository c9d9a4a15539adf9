package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestDistantMemberLeadsOnlyIfNobodyElseCan has two data centres, and a third member that only votes.
func TestDistantMemberLeadsOnlyIfNobodyElseCan(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t)})
	east, west, far := c.Members[0], c.Members[1], c.Members[2]
	cli, client := commandLine{t, []*processes.Member{far}}, c.Client(t, far)
	ids := map[*processes.Member]uint64{}
	for m, site := range map[*processes.Member]string{east: "east", west: "west", far: "far"} {
		cli.expect(0, "", fmt.Sprintf("node label %s site=%s", m.Name, site))
		ids[m] = cli.status().node(m.Name).ID
	}
	cli.expect(0, "", "range split m")

	// ledBy waits until writes succeed, and one of some members leads each group.
	ledBy := func(what string, members ...*processes.Member) {
		t.Helper()
		wanted := map[uint64]bool{}
		for _, m := range members {
			wanted[ids[m]] = true
		}
		cli.until(what, func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if second(client.Put(ctx, "a", "v")) != nil || second(client.Put(ctx, "z", "v")) != nil {
				return false
			}
			var list struct {
				Ranges []struct {
					Leader uint64 `json:"leader_node_id"`
				}
			}
			check(t, json.Unmarshal([]byte(cli.expect(0, "", "range list -o json")), &list))
			return wanted[cli.status().Sequencer] && wanted[list.Ranges[0].Leader] && wanted[list.Ranges[1].Leader]
		})
	}
	cli.expect(0, "", "rule set default --leader site=far")
	ledBy("the first rule", far)
	cli.expect(0, "", "rule set default --leader site=east")
	ledBy("a change of the rule", east)

	cli.expect(7, "rule default prefers", "range transfer-leader 1 "+far.Name)
	check(t, second(c.Client(t, east).MoveLeader(within(t), ids[far])))
	ledBy("the sequencer's return", east)

	east.Kill()
	ledBy("a failover without a preferred member", west, far)
	check(t, east.Start())
	ledBy("the preferred member's return", east)

	cli.expect(0, "", "rule set default --leader site=east --leader site=west")
	check(t, east.Terminate(within(t)))
	ledBy("a graceful stop", west)
}
