package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// patroniTTL is the lowest that Patroni accepts, in seconds.
const patroniTTL = 20

const patroniConfig = `scope: db
name: %[1]s
restapi: {listen: "%[2]s", connect_address: "%[2]s"}
etcd3: {%[6]s}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: %[7]d, loop_wait: 1, retry_timeout: 9}
  initdb: [no-sync, auth: trust]
postgresql:
  listen: "%[3]s"
  connect_address: "%[3]s"
  data_dir: %[4]s/data
  pgpass: %[4]s/pgpass
  bin_dir: %[5]s
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  basebackup: [no-sync, checkpoint: fast]
  parameters: {unix_socket_directories: "", fsync: "off", shared_buffers: 16MB}
`

// patroni is a member of a Patroni cluster, with its PostgreSQL.
type patroni struct {
	t                             *testing.T
	name, bin, dir, api, postgres string
	// owner is nil unless the test runs as root, which PostgreSQL refuses.
	owner *syscall.Credential
	stop  func()
}

func newPatroni(t *testing.T, name, bin string) *patroni {
	p := &patroni{t: t, name: name, bin: bin, dir: must(os.MkdirTemp("", "patroni"))(t), api: ports.Loopback(t), postgres: ports.Loopback(t)}
	t.Cleanup(func() {
		_ = p.command(filepath.Join(bin, "pg_ctl"), "stop", "-D", "data", "-m", "immediate").Run() // Only a paused Patroni leaves it running.
		check(t, os.RemoveAll(p.dir))
	})
	if os.Geteuid() == 0 {
		nobody := must(user.Lookup("nobody"))(t)
		uid, gid := must(strconv.Atoi(nobody.Uid))(t), must(strconv.Atoi(nobody.Gid))(t)
		p.owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
		check(t, os.Chown(p.dir, uid, gid))
	}
	return p
}

func (p *patroni) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = p.dir, []string{"PATH=/usr/bin:/bin", "HOME=" + p.dir}, &syscall.SysProcAttr{Credential: p.owner}
	return cmd
}

// start runs Patroni with a section etcd3, and waits for its role.
func (p *patroni) start(store, role string) {
	check(p.t, os.WriteFile(filepath.Join(p.dir, "patroni.yml"), fmt.Appendf(nil, patroniConfig, p.name, p.api, p.postgres, p.dir, p.bin, store, patroniTTL), 0o644))
	p.stop = startProgram(p.t, p.command("patroni", "patroni.yml"))
	p.awaitRole(role)
}

func (p *patroni) call(method, path, body string) (answer []byte, err error) {
	response, err := (&http.Client{Timeout: hangLimit}).Do(must(http.NewRequest(method, "http://"+p.api+path, strings.NewReader(body)))(p.t))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if answer, err = io.ReadAll(response.Body); response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of %s: %s %s", path, p.name, response.Status, answer)
	}
	return answer, err
}

func (p *patroni) awaitRole(role string) {
	p.t.Helper()
	eventually(p.t, func() error { _, err := p.call(http.MethodGet, "/"+role, ""); return err })
}

func (p *patroni) sql(query string) (string, error) {
	out, err := p.command(filepath.Join(p.bin, "psql"), "-XAtc", query, "postgresql://postgres@"+p.postgres).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s on %s: %w: %s", query, p.name, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// setPaused changes the cluster's configuration, by a compare with its cached revision, and waits until the watches
// of all members have brought that.
func setPaused(t *testing.T, paused bool, members ...*patroni) {
	t.Helper()
	must(members[0].call(http.MethodPatch, "/config", fmt.Sprintf(`{"pause": %t}`, paused)))(t)
	for _, p := range members {
		eventually(t, func() error {
			var status struct{ Pause bool }
			if answer, err := p.call(http.MethodGet, "/patroni", ""); err != nil || json.Unmarshal(answer, &status) != nil || status.Pause != paused {
				return fmt.Errorf("%s has not seen pause=%t: %s %v", p.name, paused, answer, err)
			}
			return nil
		})
	}
}

func TestPatroniMovesIntoATenant(t *testing.T) {
	bin := os.Getenv("HAWSER_POSTGRES_BIN")
	if bin == "" {
		t.Skip("needs Patroni and PostgreSQL; run `make patroni`")
	}
	etcd, shared := startEtcd(t, etcdtools.Server.Path(t), testcluster.Dir(t)), startShippedSite(t, nil)
	shared.addTenant("db")
	leader, replica := newPatroni(t, "first", bin), newPatroni(t, "second", bin)
	store := fmt.Sprintf("hosts: %q", strings.TrimPrefix(etcd.Endpoint, "http://"))
	leader.start(store, "primary")
	replica.start(store, "replica")
	must(leader.sql("create table t (i int)"))(t)
	const identity = "select pg_postmaster_start_time(), left(pg_walfile_name(pg_current_wal_lsn()), 8)" // with the timeline
	before := must(leader.sql(identity))(t)
	var rows atomic.Int64
	const perSecond = 2
	stopWrites := repeat(t, time.Second/perSecond, func(context.Context, int) error {
		_, err := leader.sql(fmt.Sprintf("insert into t values (%d)", rows.Add(1)))
		return err
	})
	defer shared.addBusyNeighbour()()

	// Patroni reads its endpoints only at a start. While the cluster is paused, that leaves PostgreSQL alone.
	shared.hawser("tenant", "follow", "db", "--source", etcd.Endpoint, "--forward", "--wait")
	setPaused(t, true, leader, replica)
	store = fmt.Sprintf("hosts: %q, use_proxies: true, username: db, password: db", strings.Join(clientAddresses(shared.Cluster), ","))
	replica.stop()
	replica.start(store, "replica")
	leader.stop()
	leader.start(store, "primary")
	setPaused(t, false, leader, replica)

	// Failover is on again, and a lease that is not renewed would expire within this wait.
	tenant := shared.as("db")
	lock := func() string {
		kvs := must(tenant.Get(t.Context(), "/service/db/leader"))(t).Kvs
		if len(kvs) != 1 {
			t.Fatal("the cluster has no leader")
		}
		return fmt.Sprintf("%s, in version %d with lease %x", kvs[0].Value, kvs[0].Version, kvs[0].Lease)
	}
	held := lock()
	t.Log("requests were held for", shared.promote("tenant", "promote", "db"))
	etcd.Stop()
	awaitMore(t, rows.Load, (patroniTTL+5)*perSecond)
	stopWrites()
	if after := must(leader.sql(identity))(t); after != before || lock() != held {
		t.Fatalf("the primary was %s and is %s; the leader was %s and is %s", before, after, held, lock())
	}

	// These need current caches in both members.
	setPaused(t, true, replica, leader)
	setPaused(t, false, leader, replica)
	must(leader.call(http.MethodPost, "/switchover", `{"leader": "first", "candidate": "second"}`))(t)
	replica.awaitRole("primary")
	if got := must(replica.sql("select count(*) from t"))(t); got != fmt.Sprint(rows.Load()) {
		t.Errorf("after a switchover, there are %s of %d rows", got, rows.Load())
	}
}
