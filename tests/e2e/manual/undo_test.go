package manual

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// TestUndoGuide makes the guide's mistakes on the production cluster, with other writes in between.
func TestUndoGuide(t *testing.T) {
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "production")}
	r.install("")
	r.unread = runbook.Read(t, "undo")
	r.run("etcdctl user add deploy:secret; etcdctl user grant-role deploy root; hawser range split /app/d", "")
	for _, o := range []kube.Object{{Kind: "Namespace", Name: "shop"}, {Kind: "ConfigMap", Namespace: "shop", Name: "c"}} {
		o.APIVersion, o.UID = "v1", o.Name
		r.write(o.Kind, string(kubevalue.JSON(o, "")))
	}
	r.run("etcdctl put /registry/namespaces/shop <Namespace; etcdctl put /registry/configmaps/shop/c <ConfigMap", "")

	// The guide's ten minutes ago is a moment after these writes, and its answer to each question is yes.
	r.run("etcdctl put /app/config 'replicas: 3'; etcdctl put /app/config-old x; etcdctl put /app/data/a 1; etcdctl put /app/data/b 2\n"+
		"sleep 2; then=$(date -u +%FT%TZ -d '1 second'); sleep 2", "")
	r.run("etcdctl put /app/config 'replicas: 0'; etcdctl put /app/config-old y", "")
	mistake := r.run("etcdctl del --prefix /app/data/ -w fields", `"Revision" : (\d+)`)
	r.run("etcdctl put /app/data/a by-hand", "")
	step := strings.NewReplacer("1042", mistake, "--to 10m", "--to $then", "hawser undo", "hawser undo --yes").Replace
	const values = "echo values $(etcdctl get --prefix /app/ --print-value-only)"

	r.run("etcdctl del --prefix /registry/\n"+step(r.take("undo", "--namespace"))+"etcdctl get --prefix /registry/ --keys-only", `created: 2.*\n/registry/namespaces/shop`)
	r.run("etcdctl --user deploy:secret put /app/config bad; etcdctl --user deploy:secret put /app/data/a bad; etcdctl put /app/data/a by-hand", "")
	r.await("hawser history /app/data/a --limit 2 --audit-log audit-logs", `put [^\n]* root +127.*put [^\n]* deploy +127`)
	r.run(step(r.take("undo", "--by"))+values, `deploy +127\.[^\n]*"/app/config".*values replicas: 0 y by-hand\n`)

	r.run(r.take("undo", "--summary"), `"/app/data/" +5 +2 .*delete .*"/app/data/b".*-replicas: 3\n +\+replicas: 0`)
	r.run(step(r.take("undo", "--revision"))+values, "To undo this: .*values replicas: 0 y by-hand 2\n")
	r.run("etcdctl del /app/data/b\n"+step(r.take("undo", "--deleted-only"))+values, "values replicas: 3 y by-hand 2\n")

	r.run("hawser backup create backups; etcdctl compaction $(etcdctl put /other x -w fields | sed -n 's/\"Revision\" : //p')", "compacted")
	r.run(step(r.take("undo", "--backups"))+values, "values replicas: 3 x 1 2\n")
	r.unread.ExpectNone(t)
}
