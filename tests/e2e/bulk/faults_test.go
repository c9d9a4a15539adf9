package bulk

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// records are many more than an import has in flight, or than an export reads ahead.
const records = 100_000

type importSummary struct{ Written, Unchanged, Ambiguous, Missing int64 }

// importUntil starts an import, and calls meanwhile once it has created a key.
func importUntil(t *testing.T, c *clientv3.Client, load *command, key string, code int, meanwhile func()) (s importSummary) {
	t.Helper()
	created := c.Watch(t.Context(), key, clientv3.WithCreatedNotify())
	deadline.Receive(t, created)
	var stdout strings.Builder
	load.Stdout = &stdout
	check(t, child.Start(load.Cmd))
	deadline.Receive(t, created)
	meanwhile()
	load.wait(t, code)
	check(t, json.Unmarshal([]byte(stdout.String()), &s))
	return s
}

// changeAndCompact alters keys that an export has yet to read, and then compacts its revision away.
func changeAndCompact(t *testing.T, c *clientv3.Client) {
	ctx := t.Context()
	before := must(c.Put(ctx, "/elsewhere", ""))(t).Header.Revision
	must(c.Put(ctx, keyOf(records-500), "changed"))(t)
	must(c.Put(ctx, keyOf(records-400)+"+", "new"))(t)
	must(c.Delete(ctx, keyOf(records-100), clientv3.WithRange(keyOf(records))))(t)
	must(c.Compact(ctx, before))(t)
}

func TestImportAndExportOutlastTheirServers(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	cluster := startCluster(t, 4, "--replicas", "3")
	first, file := cluster.Members[0], fileOf(t, records, ascending)
	endpoints, c := endpointsOf(cluster.Members...), cluster.Client(t, cluster.Members[3])
	lease := must(c.Grant(t.Context(), 60))(t)
	events := c.Watch(t.Context(), "/data/", clientv3.WithPrefix(), clientv3.WithRev(lease.Revision+1))

	load := hawser(t, endpoints, "import", file, "-o", "json")
	stopped := importUntil(t, c, load, keyOf(0), 130, func() { check(t, load.Process.Signal(os.Interrupt)) })
	stored := must(c.Get(t.Context(), "/data/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
	if stored < stopped.Written || stored > stopped.Written+stopped.Ambiguous || stopped.Missing == 0 {
		t.Fatalf("the cluster has %d keys after %+v", stored, stopped)
	}

	load = hawser(t, endpoints, "import", file, "-o", "json")
	rest := importUntil(t, c, load, keyOf(int(stored)+20_000), 0, first.Kill)
	if rest.Written+rest.Unchanged != records || rest.Unchanged < stopped.Written || rest.Unchanged > stopped.Written+stopped.Ambiguous {
		t.Errorf("%+v continues %+v", rest, stopped)
	}
	for seen := 0; seen < records; {
		for _, event := range deadline.Receive(t, events).Events {
			if seen++; !event.IsCreate() {
				t.Fatalf("%s was written twice", event.Kv.Key)
			}
		}
	}

	check(t, first.Start())
	check(t, cluster.Await(deadline.Context(t), first))
	wantExport(t, hawser(t, endpoints, "export", "--prefix", "/data/"), records, func() {
		changeAndCompact(t, c)
		first.Kill()
	})
}

func TestImportAndExportWithEtcd(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	endpoint, file := etcdtools.StartEtcd(t).Endpoint, fileOf(t, records, ascending)
	c := must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()}))(t)
	defer c.Close()
	hawser(t, endpoint, "import", file).run(t, 0)
	wantExport(t, hawser(t, endpoint, "export", "--prefix", "/data/"), records, func() { changeAndCompact(t, c) })
	hawser(t, endpoint, "import", file).run(t, 7)
	if out := hawser(t, endpoint, "import", file, "--existing", "keep").run(t, 0); !strings.Contains(out, "written: 100, unchanged: 99899, kept: 1") {
		t.Error(out)
	}
}

func TestTenantsQuotasAndRolesApply(t *testing.T) {
	const n = 5000
	cluster := startCluster(t, 1)
	endpoint, c, ctx, file := endpointsOf(cluster.Members...), cluster.Client(t), t.Context(), fileOf(t, n, ascending)
	for _, name := range []string{"root", "alice", "bob"} {
		must(c.UserAdd(ctx, name, "secret"))(t)
	}
	must(c.UserGrantRole(ctx, "root", "root"))(t)
	// Bob has two keys, and nothing between them.
	must(c.RoleAdd(ctx, "two"))(t)
	must(c.UserGrantRole(ctx, "bob", "two"))(t)
	for _, key := range []string{keyOf(0), keyOf(1)} {
		must(c.RoleGrantPermission(ctx, "two", key, "", clientv3.PermissionType(clientv3.PermReadWrite)))(t)
	}
	must(c.AuthEnable(ctx))(t)
	as := func(user string, args ...string) *command {
		return hawser(t, endpoint, append(args, "--user", user+":secret")...)
	}
	as("bob", "import", file).run(t, 1)
	as("bob", "import", fileOf(t, 2, ascending)).run(t, 0)
	wantExport(t, as("root", "export"), 2, nil)

	as("root", "tenant", "create", "team", "--prefix", "/team/", "--users", "alice").run(t, 0)
	as("root", "quota", "set", "/team/", "--keys", "3000").run(t, 0)
	var full importSummary
	check(t, json.Unmarshal([]byte(as("alice", "import", file, "-o", "json", "--retry-for", "0s").run(t, 1)), &full))
	if stored := int64(strings.Count(as("alice", "export").run(t, 0), "\n")); stored != full.Written || full.Missing != n-stored || stored > 3000 {
		t.Errorf("the tenant has %d keys after %+v", stored, full)
	}
	as("root", "quota", "remove", "/team/").run(t, 0)
	as("alice", "import", file).run(t, 0)
	wantExport(t, as("alice", "export"), n, nil)
}
