package manual

import (
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// TestLargeClusterGuide loads enough for the data to spread, and compares the restored cluster with the file.
func TestLargeClusterGuide(t *testing.T) {
	const guide = "large-cluster"
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, guide)}
	first, added := []string{"n1", "n2", "n3", "n4", "n5", "n6"}, []string{"n7", "n8", "n9"}
	all := slices.Concat(first, added)
	// eachHasData passes if that many nodes hold a range with over 10,000 keys.
	eachHasData := func(nodes string) {
		t.Helper()
		r.await(`hawser range list | awk '$6 + 0 > 10000 { print $10 }' | tr , '\n' | sort -u | wc -l`, "^"+nodes+"\n")
	}

	r.run(r.take(guide, "hawser init"), "")
	r.localizeEnv()
	r.deploy("production", first...)
	r.await(". production/operator/env; hawser node list", `(true [^\n]* voter.*){6}`)

	r.run(`{ seq -f /accounts/%04.0f 100; seq -f /orders/%06.0f 150000; } | sed "s|.*|{\"key\":\"&\",\"value\":\"$(printf %01000d 0)&\"}|" > data.jsonl`, "")
	r.run(r.take(guide, "hawser import"), "150100.*/orders/")
	eachHasData("6")
	r.run(r.take(guide, "rule set"), `"/accounts/" +"/accounts0"[^\n]* (n\d,){4}n\d [^\n]* accounts\n`)

	r.run(r.take(guide, "hawser init"), "")
	r.deploy("production", added...)
	r.await("hawser node list", `(true [^\n]* voter.*){9}`)
	r.run(r.take(guide, "hawser rebalance"), "")
	eachHasData("9")

	schedule, verify, _ := strings.Cut(r.take(guide, "backup verify"), "\n")
	r.run(schedule, "")
	r.await(verify, "")

	r.kill(all...)
	r.run("cp $HAWSER_DIR/backup-identity.txt .", "")
	restore := r.take(guide, "backup restore")
	for _, name := range all {
		r.run(forNode("rm -r /var/lib/hawser/*\n"+restore, name), "Restored")
	}
	r.start(all...)
	r.awaitHealth()
	r.run(r.take(guide, "hawser export")+"cmp data.jsonl restored.jsonl; hawser rule list", "accounts")
	eachHasData("9")
	r.unread.ExpectNone(t)
}
