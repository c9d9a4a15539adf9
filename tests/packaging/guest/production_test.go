package guest

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// network gives the guest n1's address at every boot, and n2 and n3 a network namespace each.
const network = `
install /dev/stdin /usr/local/bin/network <<'END'
#!/bin/sh -e
ip link add br0 up type bridge
ip addr add 10.0.0.1/24 dev br0
for i in 2 3; do
	ip netns add n$i
	ip link add v$i master br0 up type veth peer name eth0 netns n$i
	printf '%s\n' "addr add 10.0.0.$i/24 dev eth0" 'link set eth0 up' 'link set lo up' | ip -n n$i -batch -
done
END
cat >/etc/systemd/system/network.service <<'END'
[Unit]
Before=network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/bin/network
[Install]
WantedBy=network-online.target
END
systemctl enable --no-reload network`

// forNode adapts a text about n1 to node i, which has its own data directory in the same guest.
func forNode(text string, i int) string {
	if i == 1 {
		return text
	}
	return strings.NewReplacer("n1=https://10.0.0.1", "n1=https://10.0.0.1",
		"n1", fmt.Sprint("n", i), "10.0.0.1", fmt.Sprint("10.0.0.", i), "/var/lib/hawser", fmt.Sprint("/var/lib/hawser", i)).Replace(text)
}

// The production guide's cluster is restored on a machine that has only installed the package. n1 is the
// package's service, and n2 and n3 are copies of it. n1 first boots without them.
func TestRestoreAndReboot(t *testing.T) {
	s := newStage(t)
	s.installTool(etcdtools.Etcdctl)
	s.installPackage()
	s.run(`systemd-run -u lost --service-type notify hawser --data-dir /srv/lost
		etcdctl put saved before; hawser backup create /srv/backups; systemctl stop lost; chown -R hawser /srv/backups`, "Wrote full")

	// The guide's second and third command reach the machines, which are all this one.
	commands := strings.Split(s.block("production", "hawser init"), "\n")
	s.run(commands[0]+"\ncp -a production/n1/. production/n[23] /etc/hawser; chown -R hawser:hawser /etc/hawser\n"+
		"install -o hawser production/operator/backup-identity.txt /srv", "")
	restore := strings.NewReplacer("s3://bucket/production", "/srv/backups", "backup-identity", "/srv/backup-identity").Replace(s.block("backup", "--initial-cluster-token"))
	s.run("sudo -u hawser "+restore, "Restored")
	for _, i := range []int{2, 3} {
		s.run(fmt.Sprintf(`sed -i -E 's,/var/(lib|log)/hawser,&%d,' /etc/hawser/n%[1]d/hawser.yaml; install -d -o hawser -g hawser -m 700 /var/lib/hawser%[1]d
			sed 's|hawser.yaml|n%[1]d/&|; s|^LogsDirectory=hawser|&%[1]d|; s|^StateDirectory=hawser|&%[1]d\nNetworkNamespacePath=/run/netns/n%[1]d|' \
				/usr/lib/systemd/system/hawser.service >/etc/systemd/system/n%[1]d.service`, i), "")
		// Operators also restore as root.
		s.run(forNode(restore, i), "Restored")
	}

	enable := regexp.MustCompile(`systemctl [^;]*`).FindString(commands[2])
	s.run(network+"\nsystemctl start network\n"+enable, "")
	s.await("curl -s 10.0.0.1:2381/livez", "ok")
	s.reboot()
	s.await("curl -s 10.0.0.1:2381/livez; systemctl is-active multi-user.target", "ok")
	s.run(unitState, `ActiveState=activating MainPID=\d+ NRestarts=0`)

	s.run("systemctl start hawser n2 n3", "")
	s.await(commands[3]+"\n"+commands[4], `Health:? +healthy`)
	s.run("etcdctl get saved -w fields", `"Revision" : \d{10,}\n.*"before"`)
}
