// Package manual tests the commands of the guides on the cluster that docs/production.md sets up.
package manual

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/runbook"
)

func TestMain(m *testing.M) {
	defer compat.RemoveHawserBinary()
	m.Run()
}

// reader follows the guides on a site.
type reader struct {
	*site
	// unread has the code blocks of each guide that the test has not used yet.
	unread runbook.Blocks
	// config is the configuration file of n1.
	config string
}

// newGuideSite skips the test where the guides cannot run.
func newGuideSite(t *testing.T) *site {
	if testing.Short() {
		t.Skip("it runs clusters through the guides")
	}
	for _, program := range []string{"bash", "openssl"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("the guides need", program)
		}
	}
	return newSite(t)
}

// TestGuides fails if a command of a guide fails, or if a guide has a block that no step uses.
func TestGuides(t *testing.T) {
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "*")}
	// These need Kubernetes, root or Prometheus. TestCertificateRecipe in tests/e2e/crash runs the flags, and tests/packaging/guest
	// those for systemd and kubeadm.
	delete(r.unread, "helm")
	delete(r.unread, "undo") // TestUndoGuide has it.
	for _, block := range runbook.Section(t, "kubernetes", "kubeadm") {
		r.take("kubernetes", block)
	}
	r.take("production", "apt install")
	r.take("production", "systemctl enable")
	r.take("monitoring", "scrape_configs")
	r.take("security", "--peer-trusted-ca-file")

	r.install()
	r.migrate()
	r.secure()
	r.freeSpace()
	r.share()
	r.inspect()
	r.moveTenant()
	r.changeMembers()
	r.backUpAndRestore()
	r.recoverFromSurvivors()
	r.runStandby()
	r.unread.ExpectNone(t)
}

// take returns the first unread block of a guide that contains a text.
func (r *reader) take(guide, text string) string {
	r.t.Helper()
	return r.unread.Take(r.t, guide, text)
}

var founders = []string{"n1", "n2", "n3"}

// forNode adapts a text about n1 to another node. Lists of members and of directories stay.
func forNode(text, name string) string {
	return strings.NewReplacer("n1=https://10.0.0.1", "n1=https://10.0.0.1", "n1.hawser", "n1.hawser",
		"n1", name, "10.0.0.1", "10.0.0."+name[1:], "/var/lib/hawser", name+".hawser").Replace(text)
}

func (r *reader) awaitHealth() {
	r.t.Helper()
	r.await("etcdctl endpoint health --cluster; hawser cluster status -o json", `"failures_survived": ?1`)
}

func (r *reader) install() {
	r.run(r.take("security", "openssl req"), "")
	r.run("for n in n2 n3 n4; do issue ca $n IP:127.0.0.1; issue peer-ca $n-peer IP:127.0.0.1; done; mkdir bucket", "")
	r.config = r.take("production", "name: n1") + "backup-allowed-urls: s3://bucket\n"
	for _, name := range founders {
		r.write(name+".yaml", forNode(r.config, name))
	}
	r.start(founders...)
	r.await(r.take("production", "export ETCDCTL_ENDPOINTS"), `Health:? +healthy`)
	r.run(r.take("security", "endpoint health"), "is healthy")
}

func (r *reader) migrate() {
	const urls = "https://10.0.2.1:2379,https://10.0.2.2:2379,https://10.0.2.3:2379"
	r.run("cp ca.crt etcd-ca.crt; issue ca etcd-client", "")
	r.serve("etcd", "etcd --listen-peer-urls http://10.0.2.1:2380 --listen-client-urls "+urls+" --advertise-client-urls "+urls+
		" --cert-file n1.crt --key-file n1.key --client-cert-auth --trusted-ca-file ca.crt")
	r.await("ETCDCTL_ENDPOINTS="+urls+" etcdctl put /registry/pods/a from-etcd", "OK")
	r.run(r.take("migration", "follow start"), "Following etcd")
	r.run(r.take("migration", "follow status"), "forwarded")
	r.run(r.take("migration", "follow promote"), "Promoted at")
	r.kill("etcd")
}

func (r *reader) secure() {
	// There is no terminal at which to type the password.
	r.run(strings.Replace(r.take("security", "auth enable"), "add root", "add root:secret", 1), "Authentication Enabled")
	r.run(r.take("kubernetes", "user add"), "granted")
	r.run("ETCDCTL_CERT=kube-apiserver.crt ETCDCTL_KEY=kube-apiserver.key etcdctl get /registry/pods/a", "from-etcd")
}

// freeSpace fills a small quota with the history of one key, and clears the alarm.
func (r *reader) freeSpace() {
	restart := func(setting string) {
		r.kill(founders...)
		for _, name := range founders {
			r.write(name+".yaml", forNode(r.config+setting, name))
		}
		r.start(founders...)
		r.awaitHealth()
	}
	restart("quota-backend-bytes: 8MiB\n")
	r.await("openssl rand -base64 750000 | etcdctl put /large || true; etcdctl alarm list", "NOSPACE")
	r.run("etcdctl del /large", "1")
	free, disarm, _ := strings.Cut(r.take("troubleshooting", "compaction"), "etcdctl defrag")
	r.run(free, "compacted revision")
	r.await("etcdctl defrag"+disarm+"etcdctl put /fits again; etcdctl endpoint health", "IN USE.*OK")
	restart("")
}

func (r *reader) share() {
	r.run(r.take("tenants", "tenant create"), "/tenants/a//registry/x")
	r.run(r.take("tenants", "quota set"), "/tenants/a/")
	r.run(r.take("tenants", "--history-quota"), "HISTORY QUOTA.*256MiB")
	r.run(r.take("tenants", "tenant-quota-bytes"), "tenant-quota-bytes.*1GiB")
	r.run(r.take("security", "-revoke")+"openssl crl -inform DER -in crl.der -text", "Serial Number")
}

func (r *reader) inspect() {
	r.run(r.take("kubernetes", "hawser usage"), "/registry/pods/")
	r.run(r.take("monitoring", "hawser top"), "Survives.*/tenants/a/")
	r.run(r.take("operations", "node list"), "Survives.*n3")
	r.run(r.take("troubleshooting", "range check"), "consistent")
	r.run(r.take("troubleshooting", "debug bundle"), `\.tar\.gz`)
	r.run(r.take("upgrade", "upgrade finish"), "MAX VERSION")
}

// moveTenant takes both ways out of the production cluster, and lifts the fence in between.
func (r *reader) moveTenant() {
	for name, host := range map[string]string{"etcd": "10.0.3.1", "hawser own": "10.0.4.1", "hawser other": "10.0.5.1"} {
		program, _, _ := strings.Cut(name, " ")
		name = strings.ReplaceAll(name, " ", "-")
		r.serve(name, fmt.Sprintf("%s --name %s --listen-peer-urls http://%[3]s:2380 --initial-advertise-peer-urls http://%[3]s:2380 --initial-cluster %[2]s=http://%[3]s:2380"+
			" --listen-client-urls https://%[3]s:2379 --advertise-client-urls https://%[3]s:2379"+
			" --cert-file n1.crt --key-file n1.key --client-cert-auth --trusted-ca-file ca.crt", program, name, host))
		defer r.kill(name)
		r.await("ETCDCTL_ENDPOINTS=https://"+host+":2379 etcdctl endpoint health", "is healthy")
	}
	r.run("ETCDCTL_ENDPOINTS=https://10.0.3.1:2379 etcdctl put /app/origin etcd", "OK")
	const get, both = " ETCDCTL_CERT=bob.crt ETCDCTL_KEY=bob.key etcdctl get --prefix /app/", "/app/origin\netcd\n/app/store\nhawser"
	r.run(r.take("moving", "tenant check"), "Following etcd")
	r.run(r.take("moving", "tenant status")+get, "forwarded.*Promoted.*"+both)
	r.run(r.take("moving", "allow-move"), "may move out")
	r.run(r.take("moving", "follow start"), "Following Hawser")
	r.run(r.take("moving", "follow promote")+"ETCDCTL_ENDPOINTS=$own"+get, "Promoted.*"+both)

	r.run("hawser tenant list team-b; hawser tenant unfence team-b", "fenced.*may move out")
	r.run("(ETCDCTL_ENDPOINTS=https://10.0.5.1:2379; etcdctl user add root --no-password; etcdctl user add bob --no-password; etcdctl auth enable\n"+
		"hawser tenant create team-b --prefix /b/ --users bob)", "team-b")
	r.run(r.take("moving", "$other")+"ETCDCTL_ENDPOINTS=$other"+get, "Promoted.*"+both)
	r.run(r.take("moving", "tenant remove"), "Removed")
}

func (r *reader) changeMembers() {
	withID := regexp.MustCompile(`\b(NEW_)?ID\b`).ReplaceAllString
	idOf := func(name string) string { return r.run("etcdctl member list", `(\w+), \w+, `+name+`,`) }
	join := func(name, announce string) {
		members := r.await(announce, `ETCD_INITIAL_CLUSTER="(.*?)"`)
		id := idOf("") // a member has no name before its first start
		r.write(name+".yaml", regexp.MustCompile(`initial-cluster: .*`).ReplaceAllString(forNode(r.config, name),
			"initial-cluster-state: existing\ninitial-cluster: "+members))
		r.start(name)
		r.await(withID(r.take("operations", "member promote"), id), "promoted")
		r.awaitHealth()
	}
	join("n4", r.take("operations", "member add n4"))
	r.run(r.take("operations", "hawser rebalance"), "replicas")
	r.run(withID(r.take("operations", "node drain"), idOf("n4")), "holds no ranges.*removed")
	r.kill("n4")
	r.awaitHealth()

	lost := idOf("n3")
	r.kill("n3")
	r.run("rm -r n3.hawser", "")
	// Either change can be rejected while the survivors elect leaders.
	remove, add, _ := strings.Cut(r.take("operations", "member add n3"), "etcdctl member add")
	r.await(withID(remove, lost), "removed")
	join("n3", "etcdctl member add"+add)
}

func (r *reader) backUpAndRestore() {
	r.await(r.take("production", "backup verify"), "Backup")
	r.run(r.take("backup", "backup-interval"), "30d")
	r.run(r.take("backup", "backup verify"), "")
	r.run(r.take("backup", "backup create"), "Wrote full")
	r.run(r.take("backup", "snapshot save"), "Snapshot saved")
	// The newest file has the delete, so only the time brings the key back.
	restorePrefix := strings.Replace(r.take("backup", "--prefix"), "2026-01-31T08:30:00Z", "$then", 1)
	r.run("then=$(date -u +%FT%T.%NZ); etcdctl del /app/store; hawser backup create backups\n"+restorePrefix+"etcdctl get /app/store", "/app/store\nhawser")

	r.kill(founders...)
	restore := r.take("backup", "--initial-cluster-token")
	for _, name := range founders {
		r.run(forNode("rm -r /var/lib/hawser/*\n"+restore, name), "Restored")
	}
	r.startRebuilt()
	r.await("hawser backup create s3://bucket/production --take-over", "Wrote full|up to date")
}

func (r *reader) recoverFromSurvivors() {
	r.kill(founders...)
	r.run(r.take("recovery", "recover plan"), "")
	apply := r.take("recovery", "recover apply")
	for _, name := range founders {
		r.run(forNode(apply, name), "Created recovered-"+name)
	}
	r.run("for n in n1 n2 n3; do rm -r $n.hawser; mv recovered-$n $n.hawser; done", "")
	r.startRebuilt()
}

// startRebuilt starts a cluster whose revision is a bump above that of the last call, and checks its data.
func (r *reader) startRebuilt() {
	r.t.Helper()
	r.start(founders...)
	r.awaitHealth()
	r.run(`before=$(cat revision || echo 0); etcdctl get /registry/pods/a -w fields | tee answer
sed -n 's/"Revision" : //p' answer > revision; test $(cat revision) -ge $((before + 100000)) && echo bumped`, `from-etcd(?s:.*)bumped`)
}

func (r *reader) runStandby() {
	second := strings.NewReplacer("10.0.0.", "10.0.1.", "token: production", "token: standby", "data-dir: ", "data-dir: standby-")
	for _, name := range founders {
		r.write("standby-"+name+".yaml", second.Replace(forNode(r.config, name)))
		r.start("standby-" + name)
	}
	r.await("ETCDCTL_ENDPOINTS=https://10.0.1.1:2379 hawser cluster status", `Health:? +healthy`)
	r.run(r.take("standby", "follow status"), "Following Hawser")
	r.run(r.take("standby", "follow promote"), "Promoted at")
	r.run(r.take("standby", "follow promote"), "Following Hawser.*Promoted at.*Following Hawser")
	r.run(r.take("standby", "--force"), "Promoted by force")
	r.run(r.take("standby", "follow fence"), "Fenced at.*Following Hawser")
	r.run("ETCDCTL_ENDPOINTS=$second etcdctl get /registry/pods/a", "from-etcd")
}
