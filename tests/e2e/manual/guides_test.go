// Package manual tests the commands of the guides on the cluster that docs/production.md sets up.
package manual

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path"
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
}

// newGuideSite skips the test where the guides cannot run.
func newGuideSite(t *testing.T) *site {
	if testing.Short() {
		t.Skip("it runs clusters through the guides")
	}
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("the guides need bash")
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
	// The tests of the recipes have these.
	delete(r.unread, "sites")
	delete(r.unread, "hot-prefix")
	delete(r.unread, "large-cluster")
	for _, block := range runbook.Section(t, "operations", "Change all addresses") {
		r.take("operations", block)
	}
	for _, block := range runbook.Section(t, "kubernetes", "kubeadm") {
		r.take("kubernetes", block)
	}
	r.take("kubernetes", "rule set") // TestKubernetesWithNodesForBusyResources has this and the next.
	r.take("kubernetes", "--etcd-servers-overrides")
	r.take("production", "apt install")
	r.take("production", "--proxy") // TestProductionGuideAddsProxies has it.
	r.take("monitoring", "scrape_configs")
	r.take("security", "--peer-trusted-ca-file")
	// TestProductionGuide has these.
	for _, text := range []string{"cert issue", "cert renew", "rotate trust", "rotate reissue", "rotate retire", "cert revoke"} {
		r.take("security", text)
	}

	r.install(r.take("migration", "hawser init"))
	r.migrate()
	r.secure()
	r.freeSpace()
	r.share()
	r.inspect()
	r.importAndExport()
	r.moveTenant()
	r.changeMembers()
	r.backUpAndRestore()
	r.recoverRange()
	r.recoverFromSurvivors()
	r.recoverInPlace()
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

// install follows the production guide until the cluster is healthy, with another first command if there is one.
// It returns the commands that are left.
func (r *reader) install(init string) string {
	commands := strings.SplitAfterN(r.take("production", "hawser init"), "\n", 6)
	r.run(cmp.Or(init, commands[0]), "rsync -ac --chown hawser:hawser production/n3/ root@10.0.0.3:/etc/hawser")
	r.localizeEnv()
	r.run(commands[1]+commands[2], "")
	r.start(founders...)
	r.await(commands[3]+commands[4], `Health:? +healthy`)
	return commands[5]
}

// localizeEnv points the operator's variables at the site, and keeps a copy of the file as it was.
func (r *reader) localizeEnv() {
	r.run("cp production/operator/env unlocalized-env", "")
	r.write("production/operator/env", r.read("production/operator/env"))
}

// deploy copies the files of nodes to their machines, and starts them.
func (r *reader) deploy(dir string, nodes ...string) {
	for _, node := range nodes {
		name := strings.TrimPrefix(dir+"-"+node, "production-")
		host := path.Base(r.machineOf(name))
		r.run(fmt.Sprintf("rsync %s/%s/ %s:/etc/hawser; ssh %[3]s systemctl enable --now hawser", dir, node, host), "")
		r.start(name)
	}
}

// serverFlags give a server that is not of `hawser init` the files of n1.
const serverFlags = " --cert-file production/n1/server.crt --key-file production/n1/server.key --client-cert-auth --trusted-ca-file production/n1/ca.crt"

// as returns the variables with which the next command logs in as a user.
func as(user string) string {
	return fmt.Sprintf(" ETCDCTL_CERT=$HAWSER_DIR/%s.crt ETCDCTL_KEY=$HAWSER_DIR/%[1]s.key ", user)
}

func (r *reader) migrate() {
	const urls = "https://10.0.2.1:2379,https://10.0.2.2:2379,https://10.0.2.3:2379"
	r.run("hawser cert issue etcd-client; cp $HAWSER_DIR/etcd-client.* .; cp $ETCDCTL_CACERT etcd-ca.crt", "")
	r.serve("etcd", "etcd --listen-peer-urls http://10.0.2.1:2380 --listen-client-urls "+urls+" --advertise-client-urls "+urls+serverFlags)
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
	r.run(as("kube-apiserver")+"etcdctl get /registry/pods/a", "from-etcd")
	r.run(r.take("security", "hawser:operator"), "granted to user olga")
	r.run(r.take("security", "--disconnect"), "No connections")
}

// freeSpace fills a small quota with the history of one key, and clears the alarm.
func (r *reader) freeSpace() {
	restart := func(setting string) {
		r.kill(founders...)
		r.settings = setting
		r.start(founders...)
		r.awaitHealth()
	}
	restart("quota-backend-bytes: 8MiB\n")
	r.await("head -c 750000 /dev/urandom | base64 | etcdctl put /large || true; etcdctl alarm list", "NOSPACE")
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
}

func (r *reader) inspect() {
	r.run("hawser usage /registry/ --depth 2; hawser top /registry/", "/registry/pods/")
	r.run(r.take("monitoring", "hawser top"), "Survives.*/tenants/a/")
	r.run(r.take("operations", "node list"), "Survives.*n3")
	r.run(r.take("troubleshooting", "range check"), "consistent")
	r.run(r.take("troubleshooting", "debug bundle"), `\.tar\.gz`)
	r.run(r.take("upgrade", "upgrade finish"), "MAX VERSION")
}

func (r *reader) importAndExport() {
	r.write("users.csv", "id,name,email\nann,Ann,ann@example.org\nbob,Bob,bob@example.org\n")
	r.run(r.take("import", "users.csv"), "written: 2")
	export, load, _ := strings.Cut(r.take("import", "hawser export"), "\n")
	r.run(export+"\netcdctl del /users/bob\n"+load+"etcdctl get /users/bob", "Exported 2 keys.*written: 1, unchanged: 1.*bob@example.org")
}

// moveTenant takes both ways out of the production cluster, and lifts the fence in between.
func (r *reader) moveTenant() {
	for name, host := range map[string]string{"etcd": "10.0.3.1", "hawser other": "10.0.5.1"} {
		program, _, _ := strings.Cut(name, " ")
		name = strings.ReplaceAll(name, " ", "-")
		r.serve(name, fmt.Sprintf("%s --name %s --listen-peer-urls http://%[3]s:2380 --initial-advertise-peer-urls http://%[3]s:2380 --initial-cluster %[2]s=http://%[3]s:2380"+
			" --listen-client-urls https://%[3]s:2379 --advertise-client-urls https://%[3]s:2379"+serverFlags, program, name, host))
		defer r.kill(name)
		r.await("ETCDCTL_ENDPOINTS=https://"+host+":2379 etcdctl endpoint health", "is healthy")
	}
	r.run("ETCDCTL_ENDPOINTS=https://10.0.3.1:2379 etcdctl put /app/origin etcd", "OK")
	r.run("hawser init own n1=10.0.4.1", "")
	r.write("own/operator/env", r.read("own/operator/env"))
	r.deploy("own", "n1")
	defer r.kill("own-n1")
	r.await("(. own/operator/env; etcdctl endpoint health)", "is healthy")
	get, both := as("bob")+"etcdctl get --prefix /app/", "/app/origin\netcd\n/app/store\nhawser"
	r.run(r.take("moving", "tenant check"), "Following etcd")
	r.run(r.take("moving", "tenant status")+get, "forwarded.*Promoted.*"+both)
	r.run(r.take("moving", "allow-move"), "may move out")
	r.run(r.take("moving", "follow start"), "Following Hawser")
	r.run(r.take("moving", "follow promote")+"(. own/operator/env;"+get+")", "Promoted.*"+both)
	r.run("(unset ETCDCTL_DIAL_TIMEOUT ETCDCTL_COMMAND_TIMEOUT; ETCDCTL_CERT=own/operator/root.crt ETCDCTL_KEY=own/operator/root.key"+
		" etcdctl --dial-timeout 2s --command-timeout 2s get /registry/pods/a || echo refused)", "refused\n$")

	r.run("hawser tenant list team-b; hawser tenant unfence team-b", "fenced.*may move out")
	r.run("(ETCDCTL_ENDPOINTS=https://10.0.5.1:2379; etcdctl user add root --no-password; etcdctl user add bob --no-password; etcdctl auth enable\n"+
		"hawser tenant create team-b --prefix /b/ --users bob)", "team-b")
	r.run(r.take("moving", "$other")+"ETCDCTL_ENDPOINTS=$other"+get, "Promoted.*"+both)
	r.run(r.take("moving", "tenant remove"), "Removed")
}

func (r *reader) changeMembers() {
	withID := regexp.MustCompile(`\bNEW_ID\b`).ReplaceAllString
	idOf := func(name string) string { return r.run("etcdctl member list", `(\w+), \w+, `+name+`,`) }
	join := func(name, announce string) {
		members := r.await(announce, `ETCD_INITIAL_CLUSTER="(.*?)"`)
		id := idOf("") // a member has no name before its first start
		// These steps are for nodes without --join.
		file := r.machineOf(name) + "/hawser.yaml"
		r.write(file, regexp.MustCompile(`(?m)^(join|initial-cluster-state): .*`).ReplaceAllString(r.read(file), "")+
			"initial-cluster-state: existing\ninitial-cluster: "+members+"\n")
		r.start(name)
		r.await(withID(r.take("operations", "member promote"), id), "promoted")
		r.awaitHealth()
	}
	r.run(r.take("operations", "hawser init"), "")
	join("n4", r.take("operations", "member add n4"))
	r.run("for i in 1 2 3 4; do head -c 750000 /dev/urandom | base64 | etcdctl put /blob/$i; done; hawser range split /blob/{2,3,4}", "")
	r.run(r.take("operations", "hawser rebalance"), "replicas")
	r.await("hawser rebalance; hawser cluster status", `\nn4 +- +up +voter +[1-9]`)
	r.run(r.take("operations", "node drain"), `\nn4 +[1-9]\d* \w+ +0 B\n.*Removed node n4`)
	r.kill("n4")
	r.awaitHealth()

	r.kill("n3")
	r.run("rm -r n3.hawser", "")
	// Either change can be rejected while the survivors elect leaders.
	remove, add, _ := strings.Cut(r.take("operations", "member add n3"), "etcdctl member add")
	r.await("HAWSER_DIR= "+remove, "Removed node n3") // These steps are for a cluster without that directory.
	join("n3", "etcdctl member add"+add)
}

func (r *reader) backUpAndRestore() {
	r.run(r.take("backup", "backup-interval"), "30d")
	r.await(r.take("backup", "backup verify"), "")
	r.run(r.take("backup", "backup create"), "Wrote full")
	r.run(r.take("backup", "snapshot save"), "Snapshot saved")
	// The newest file has the delete, so only the time brings the key back.
	restorePrefix := strings.Replace(r.take("backup", "--prefix"), "2026-01-31T08:30:00Z", "$then", 1)
	r.run("then=$(date -u +%FT%T.%NZ); etcdctl del /app/store; hawser backup create backups\n"+restorePrefix+"etcdctl get /app/store", "/app/store\nhawser")

	r.kill(founders...)
	r.run("cp $HAWSER_DIR/backup-identity.txt .", "")
	restore := r.take("backup", "--initial-cluster-token")
	for _, name := range founders {
		r.run(forNode("rm -r /var/lib/hawser/*\n"+restore, name), "Restored")
	}
	r.startRebuilt()
	r.await("hawser backup create s3://bucket/production --take-over", "Wrote full|up to date")
}

// recoverRange loses one of a range's two replicas, and lets that node return afterwards.
func (r *reader) recoverRange() {
	const list = "hawser range list --key /users/ann"
	r.run("hawser rule set users --prefix /users/ --replicas 2 --allow-fewer-failures", "obey")
	id, lost := r.run(list, `\n(\d+) `), r.run(list, ` (n\d),n\d `)
	r.kill(lost)
	r.await("hawser cluster status", "hawser range recover "+id)
	r.await("hawser range recover --dry-run "+id, "Would replace range "+id+".*the replica on")
	r.run(strings.Replace(r.take("recovery", "range recover"), "7", id, 1)+"etcdctl get /users/ann", "Replaced range.*ann@example.org")
	r.start(lost)
	r.await("hawser rule remove users", "")
	r.awaitHealth()
}

// recoverInPlace recovers from directories that stay on their machines. The guide shows that in transcripts.
func (r *reader) recoverInPlace() {
	page, err := os.ReadFile("../../../docs/recovery.md")
	check(r.t, err)
	commands := runbook.Blocks{}
	for _, block := range runbook.Fenced(string(page), "console") {
		commands["recovery"] = append(commands["recovery"], strings.TrimSpace(strings.TrimPrefix(block, "$ ")))
	}
	serve, apply := commands.Take(r.t, "recovery", "recover serve"), commands.Take(r.t, "recovery", "recover apply")
	survivors, flags, _ := strings.Cut(apply, "--data-dir")
	flags = strings.NewReplacer("/var/lib/hawser/recovered", "recovered-n1", "...", "n1=https://10.0.0.1:2380,n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380").Replace(flags)

	r.kill(founders...)
	for _, name := range founders[:2] {
		r.serve(name, strings.Replace(serve, "/etc/hawser/hawser.yaml", r.machineOf(name)+"/local.yaml", 1))
	}
	for _, name := range founders {
		r.await(survivors+"--data-dir"+strings.ReplaceAll(forNode(flags, name), "/etc/hawser", r.machineOf(name)), "Created recovered-"+name)
	}
	r.kill(founders[:2]...)
	r.run("for n in n1 n2 n3; do rm -r $n.hawser; mv recovered-$n $n.hawser; done", "")
	r.startRebuilt()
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

func (r *reader) startStandby() {
	r.run(r.take("standby", "hawser init"), "")
	r.deploy("standby", founders...)
	r.await("ETCDCTL_ENDPOINTS=https://10.0.1.1:2379 hawser cluster status", `Health:? +healthy`)
	r.run(r.take("standby", "follow status"), "Following Hawser")
}

func (r *reader) runStandby() {
	r.startStandby()
	r.run(r.take("standby", "follow promote"), "Promoted at")
	r.run(r.take("standby", "follow promote"), "Following Hawser.*Promoted at.*Following Hawser")
	r.run(r.take("standby", "--force"), "Promoted by force")
	r.run(r.take("standby", "follow fence"), "Fenced at.*Following Hawser")
	r.run("ETCDCTL_ENDPOINTS=$second etcdctl get /registry/pods/a", "from-etcd")
}
