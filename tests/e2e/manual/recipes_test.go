package manual

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// TestThirdSiteRecipe loses each site of a cluster in turn.
func TestThirdSiteRecipe(t *testing.T) {
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "sites")}
	r.hosts = map[string]string{"n3": "10.0.1.1", "n4": "10.0.1.2", "n5": "10.0.2.1"}
	r.run(r.take("sites", "hawser init"), "")
	r.localizeEnv()
	r.deploy("production", "n1", "n2", "n3", "n4", "n5")
	const healthy = `Health +healthy.*Survives +2 node failures`
	r.await(". production/operator/env; hawser cluster status", healthy)
	r.run("hawser range split /2; hawser cluster status", `\nn5 +third `)
	r.run(r.take("sites", "hawser rule set"), "The ranges obey rule default")

	for i, nodes := range [][]string{{"n1", "n2"}, {"n3", "n4"}, {"n5"}} {
		r.kill(nodes...)
		r.await(fmt.Sprintf("etcdctl put /%d written", i+1), "OK")
		r.await("etcdctl get --prefix / --count-only -w fields", fmt.Sprintf(`"Count" : %d\n`, i+1))
		r.start(nodes...)
		r.await("hawser cluster status", healthy)
	}
	r.unread.ExpectNone(t)
}

// TestStandbyRecipe loses the first of two sites, and makes it the standby when it returns.
func TestStandbyRecipe(t *testing.T) {
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "production", "standby")}
	r.install("")
	r.run("etcdctl put /before copied", "OK")
	r.startStandby()

	r.kill(founders...)
	r.run(r.take("standby", "--force"), "Promoted by force")
	r.run("ETCDCTL_ENDPOINTS=$second etcdctl put /after promoted", "OK")

	r.start(founders...)
	r.awaitHealth()
	r.run(r.take("standby", "follow fence"), "Following Hawser")
	r.await("ETCDCTL_ENDPOINTS=$first etcdctl get --prefix / --consistency s", "/after\npromoted\n/before\ncopied")
}

// TestAddressRecipe moves all members to other addresses, first as planned and then by surprise.
func TestAddressRecipe(t *testing.T) {
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "production", "operations", "recovery")}
	r.install("")
	r.run("hawser range split /m; etcdctl put /a old; etcdctl put /z old", "OK")
	revision := r.run("etcdctl put /a new -w fields", `"Revision" : (\d+)`)
	var ids []string
	for _, name := range founders {
		ids = append(ids, "ID"+name[1:], r.await("etcdctl member list", `(\w+), started, `+name+`,`))
	}
	withIDs := strings.NewReplacer(ids...).Replace
	renew := r.take("operations", "old-addresses")
	// stopAndMove replaces the files as the guide does, for machines in another network.
	stopAndMove := func(renew, network string) {
		r.run("cp unlocalized-env production/operator/env\n"+renew, "")
		r.localizeEnv()
		r.kill(founders...)
		r.hosts = map[string]string{"n1": network + "1", "n2": network + "2", "n3": network + "3"}
	}

	announce := withIDs(r.take("operations", "member update"))
	r.run(announce, "(updated.*){3}")
	stopAndMove(renew, "10.0.6.")
	r.deploy("production", founders...)
	r.run(". production/operator/env", "")
	r.awaitHealth()
	r.run(withIDs(r.take("operations", "member update")), "(updated.*){3}")
	r.await("etcdctl member list", ids[1]+", started, n1, https://10.0.6.1:2380, https://10.0.6.1:2379,")
	r.run("etcdctl get /a --rev $(("+revision+" - 1)); etcdctl put /z new; hawser cert check", "old.*OK.*in use at")

	// A member that has lost its disk finds the others at their new addresses.
	r.kill("n3")
	r.run("rm -r n3.hawser", "")
	r.start("n3")
	r.awaitHealth()

	elsewhere := strings.NewReplacer(`10\.0\.0\.`, `10\.0\.6\.`, "10.0.6.", "10.0.7.", "old-addresses", "older-addresses")
	stopAndMove(elsewhere.Replace(renew), "10.0.7.")
	apply := strings.Replace(r.take("recovery", "recover apply"), "n2.hawser", "n2.hawser n3.hawser", 1)
	for _, name := range founders {
		r.run(strings.ReplaceAll(forNode(apply, name), "10.0.0.", "10.0.7."), "Created recovered-"+name)
	}
	r.run("for n in n1 n2 n3; do rm -r $n.hawser; mv recovered-$n $n.hawser; done; . production/operator/env", "")
	r.deploy("production", founders...)
	r.awaitHealth()
	r.run("etcdctl get --prefix /", "/a\nnew\n/z\nnew")
}
