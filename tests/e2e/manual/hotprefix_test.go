package manual

import (
	"testing"

	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// TestHotPrefixGuide finds a busy prefix, gives it three nodes, and removes one of them through its own endpoint.
func TestHotPrefixGuide(t *testing.T) {
	const guide = "hot-prefix"
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "production", guide)}
	r.install("")
	delete(r.unread, "production")
	const write = `{ echo; for i in $(seq 100 199); do echo put /registry/events/$i $RANDOM; done; echo; echo; } | etcdctl txn > /dev/null` + "\n"
	r.run("etcdctl put /registry/pods/a cold; etcdctl put /a cold", "OK")
	r.await(write+r.take(guide, "hawser top"), `"/registry/events/" +1 +n[123]\n`)
	r.await(write+r.take(guide, "range describe"), `WRITES/S +RULE\n1 [^\n]* (0\.[1-9]|[1-9][0-9.]*) +default\n.*\nplanner +\w`)

	r.run(r.take(guide, "hawser init"), "")
	r.deploy("production", "n4", "n5", "n6")
	r.await("hawser node list", `(true [^\n]* voter.*){6}`)
	r.run(r.take(guide, "node label"), "labels of node n6")
	r.run(r.take(guide, "rule set"), "obey rule events.*obey rule default")
	const inPool, outside = ` n[456],n[456],n[456] [^\n]* events\n`, ` n[123],n[123],n[123] [^\n]* default\n`
	r.await(r.take(guide, "cluster events"), outside+`\d+ +"/registry/events/" +"/registry/events0"[^\n]*`+inPool+`[^\n]*`+outside+`.*moves range \d+ from n\d to n\d \(rule: `)

	scatter := r.take(guide, "range scatter")
	for range 2 {
		r.run(scatter, `(`+inPool+`[^\n]*){3} is spread as 3 ranges`)
	}
	r.run("hawser range list --key /registry/events/150", ` "/registry/events/13\d?" +"/registry/events/16\d?" `)

	remove := r.take(guide, "node remove")
	r.run("(ETCDCTL_ENDPOINTS=https://10.0.0.6:2379\n"+remove+")", `Nothing was changed.*Removed node n6.*revoked.*\.removed/n6`)
	r.kill("n6")
	r.run(". production/operator/env; etcdctl endpoint health 2>&1 | grep -c 'is healthy'; etcdctl get --prefix /registry/events/ --limit 1 -w fields", `^5\n.*"Count" : 100\n`)
	r.run("hawser node remove n6; hawser cluster events membership", "n6 is not a member.*n6 was removed.*n6 is drained")
	r.unread.ExpectNone(t)
}
