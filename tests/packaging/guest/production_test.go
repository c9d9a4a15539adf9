package guest

import (
	"fmt"
	"strings"
	"testing"
	"time"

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

	// RSA keys take long under emulation.
	onHost(t, "bash", "-e", "-c", "exec 2>&1; mkdir $0; cd $0\n"+s.block("security", "openssl req")+
		"for i in 2 3; do issue ca n$i IP:10.0.0.$i; issue peer-ca n$i-peer IP:10.0.0.$i; done", s.shared+"/pki")
	s.run(fmt.Sprintf("date -s @%d; install -o hawser -m 600 /host/pki/{n*.key,*.crt} /etc/hawser; cp /host/pki/{ca.crt,root.*} .", time.Now().Unix()), "")

	config := s.block("production", "name: n1")
	s.write("n1.yaml", config)
	s.run("cp /host/n1.yaml /etc/hawser/hawser.yaml", "")
	restore := strings.Replace(s.block("backup", "--bump-revision"), "s3://bucket/production", "/srv/backups", 1)
	s.run("sudo -u hawser "+restore, "Restored")
	for _, i := range []int{2, 3} {
		s.write(fmt.Sprintf("n%d.yaml", i), forNode(config, i))
		s.run(fmt.Sprintf(`cp /host/n%d.yaml /etc/hawser; install -d -o hawser -g hawser -m 700 /var/lib/hawser%[1]d
			sed 's/hawser.yaml/n%[1]d.yaml/; s|^StateDirectory=hawser|&%[1]d\nNetworkNamespacePath=/run/netns/n%[1]d|' \
				/usr/lib/systemd/system/hawser.service >/etc/systemd/system/n%[1]d.service`, i), "")
		// Operators also restore as root.
		s.run(forNode(restore, i), "Restored")
	}

	s.run(network+"\nsystemctl start network\n"+s.block("production", "systemctl enable"), "")
	s.await("curl -s 10.0.0.1:2381/livez", "ok")
	s.reboot()
	s.await("curl -s 10.0.0.1:2381/livez; systemctl is-active multi-user.target", "ok")
	s.run(unitState, `ActiveState=activating MainPID=\d+ NRestarts=0`)

	s.run("systemctl start hawser n2 n3", "")
	s.await(s.block("production", "export ETCDCTL_ENDPOINTS"), `Health:? +healthy`)
	s.run("etcdctl get saved -w fields", `"Revision" : 1\d{9}\n.*"before"`)
}
