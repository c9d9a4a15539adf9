package manual

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// TestProductionGuide goes from an empty directory to a secure cluster, and then through the life of its certificates.
func TestProductionGuide(t *testing.T) {
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "production", "security", "operations")}
	setUp := strings.Join(runbook.Section(t, "production", "Set up"), "")
	if n := strings.Count(setUp, "\n"); n > 6 {
		t.Errorf("the guide takes %d commands, and promises six", n)
	}
	r.run(r.install(""), "")
	r.run("etcdctl auth status; etcdctl put /secret in-the-clear", "Status: true")
	r.await("cat audit-logs/n?.log", `"root"`)
	r.await("hawser backup list s3://bucket/production -o json", `"encrypted": ?true`)
	r.run("hawser backup verify s3://bucket/production --identity-file $HAWSER_DIR/backup-identity.txt", "")

	r.run(r.take("security", "cert issue"), "granted")
	r.run(as("shop")+"etcdctl put /shop/a 1; !"+as("shop")+"etcdctl get /secret", "OK.*permission denied")

	renew, copyAndCheck, _ := strings.Cut(r.take("security", "cert renew"), "copy()")
	r.run(renew+"hawser cert check || echo exit $?", "n2: [^\n]*server.crt is not a current certificate.*exit 7")
	r.run("copy()"+copyAndCheck, "in use at")

	// A step refuses until the files of the one before are on all machines.
	trust := r.take("security", "rotate trust")
	r.run("cp $HAWSER_DIR/shop.* .\n"+strings.Replace(trust, "; copy", "", 1)+"hawser cert rotate reissue || echo exit $?", "n3: [^\n]*peer-ca.crt differs.*exit 7")
	r.run(trust, "No file has changed")
	r.run(r.take("security", "rotate reissue"), "Wrote")
	r.await(r.take("security", "rotate retire"), "in use at")
	const refused = " etcdctl --dial-timeout 2s --command-timeout 2s get /shop/a || echo refused"
	r.run("unset ETCDCTL_DIAL_TIMEOUT ETCDCTL_COMMAND_TIMEOUT; ETCDCTL_CERT=shop.crt ETCDCTL_KEY=shop.key"+refused, "refused\n$")
	r.run(as("shop")+"etcdctl get /shop/a", "1")

	r.run(r.take("security", "cert revoke"), "in use at")
	r.run("unset ETCDCTL_DIAL_TIMEOUT ETCDCTL_COMMAND_TIMEOUT;"+as("shop")+refused, "refused\n$")

	// A later node has the new CAs and the revocation. Turning encryption off outlasts its start.
	r.run("hawser cluster set backup-recipients=none\n"+r.take("operations", "hawser init"), "")
	r.start("n4")
	r.await("etcdctl member list; hawser cert check", `started, n4, [^\n]*, false\n.*in use at[^\n]*n4`)
	r.await("ETCDCTL_ENDPOINTS=https://10.0.0.4:2379 etcdctl get /secret; hawser cluster get", "in-the-clear.*backup-recipients=none")
}

func TestProductionGuideAddsProxies(t *testing.T) {
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "production")}
	r.install("")
	commands := r.take("production", "--proxy")
	if n := strings.Count(commands, "\n"); n != 3 {
		t.Errorf("the guide takes %d commands, and promises three", n)
	}
	r.run(commands, "root@10.0.0.12:/etc/hawser-proxy")
	r.startProxy("p1")
	r.startProxy("p2")
	r.await("hawser cluster status; hawser cert check", `healthy.*Proxies:? +2 of 2 up.*in use at[^\n]*p[12]`)
	r.run("export ETCDCTL_ENDPOINTS=https://10.0.0.11:2379; etcdctl put /through a-proxy; etcdctl endpoint health --cluster; etcdctl member list", "OK.*healthy.*healthy.*, p[12], .*, p[12], ")
	r.await("cat audit-logs/p1.log", "/through")
}
