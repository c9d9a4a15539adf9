package guest

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// One node with the sample configuration, from the latest release's package to the purge of this one.
func TestPackageUpgradeAndRemoval(t *testing.T) {
	s := newStage(t)
	s.installTool(etcdtools.Etcdctl)
	s.share(os.Getenv("HAWSER_RELEASE_DIST"), "release")
	s.run("dpkg -i /host/release/*.deb; echo '# edited' >>/etc/hawser/hawser.yaml; systemctl enable --now hawser; etcdctl put kept old", "OK")
	before := s.run(unitState, `ActiveState=active MainPID=\d+ NRestarts=0`)

	s.installPackage()
	s.run(unitState+"; tail -n 1 /etc/hawser/hawser.yaml", before+"\n# edited")
	s.run("systemctl stop hawser; systemctl start hawser; journalctl -u hawser -o cat | grep 'starting hawser' | tail -n 1",
		regexp.QuoteMeta(`"version":"`+config.Version+`"`))
	s.run(s.block("upgrade", "upgrade finish"), fmt.Sprintf(`The cluster version is already %d\.|Raised the cluster version from \d+ to %[1]d\.`, placementpb.MaxVersion))
	s.run("etcdctl get kept", "kept\nold")

	running := s.run(unitState, `ActiveState=active MainPID=\d+ NRestarts=0`)
	s.run(`pid=$(systemctl show hawser -P MainPID); stat -c '%U' /proc/$pid; stat -c '%U %a' /var/lib/hawser
		grep -hE 'NoNewPrivs|open files' /proc/$pid/{status,limits}; findmnt -N $pid -no OPTIONS /etc`,
		`^hawser\nhawser 700\nNoNewPrivs:\s1\nMax open files +6553\d .*\nro,`)
	s.run("kill -HUP $pid; etcdctl put after sighup; "+unitState, "OK\n"+running)
	s.run("kill -KILL $pid", "")
	s.await(unitState, `ActiveState=active MainPID=\d+ NRestarts=1`)

	s.run("cp /usr/bin/hawser .; dpkg --purge hawser; "+unitState+"; ls /etc/systemd/system/*.wants/hawser* /usr/bin/hawser 2>&1 || true",
		"ActiveState=inactive MainPID=0.*No such file.*No such file")
	s.run(`install hawser /usr/local/bin; systemd-run --uid hawser --service-type notify /usr/local/bin/hawser --data-dir /var/lib/hawser
		etcdctl get --from-key ''`, "after\nsighup\nkept\nold")
}
