package manual

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// TestUndoGuide makes the guide's mistakes on the production cluster, with other writes in between.
func TestUndoGuide(t *testing.T) {
	r := &reader{site: newGuideSite(t), unread: runbook.Read(t, "production", "security")}
	r.install()
	r.unread = runbook.Read(t, "undo")
	r.kill(founders...)
	r.run("mkdir audit-logs", "")
	for _, name := range founders {
		r.write(name+".yaml", forNode(r.config, name)+"audit-log-path: audit-logs/"+name+".log\n")
	}
	r.start(founders...)
	r.awaitHealth()
	r.run("etcdctl user add root:secret; etcdctl auth enable; hawser range split /app/d", "")

	// The guide's ten minutes ago is a moment after these writes, and its answer to each question is yes.
	r.run("etcdctl put /app/config 'replicas: 3'; etcdctl put /app/config-old x; etcdctl put /app/data/a 1; etcdctl put /app/data/b 2\n"+
		"sleep 2; then=$(date -u +%FT%TZ -d '1 second'); sleep 2", "")
	r.run("etcdctl put /app/config 'replicas: 0'; etcdctl put /app/config-old y", "")
	mistake := r.run("etcdctl del --prefix /app/data/ -w fields", `"Revision" : (\d+)`)
	r.run("etcdctl put /app/data/a by-hand", "")
	step := strings.NewReplacer("1042", mistake, "--to 10m", "--to $then", "hawser undo", "hawser undo --yes").Replace
	const values = "echo values $(etcdctl get --prefix /app/ --print-value-only)"

	r.run(r.take("undo", "--summary"), `"/app/data/" +3 +2 .*delete .*"/app/data/b".*-replicas: 3\n +\+replicas: 0`)
	r.await(r.take("undo", "--audit-log"), `delete +- +- +root +127\.[^\n]*"/app/data/b"`)
	r.run(step(r.take("undo", "--revision"))+values, "To undo this: .*values replicas: 0 y by-hand 2\n")
	r.run("etcdctl del /app/data/b\n"+step(r.take("undo", "--deleted-only"))+values, "values replicas: 3 y by-hand 2\n")

	r.run("hawser backup create backups; etcdctl compaction $(etcdctl put /other x -w fields | sed -n 's/\"Revision\" : //p')", "compacted")
	r.run(step(r.take("undo", "--backups"))+values, "values replicas: 3 x 1 2\n")
	r.unread.ExpectNone(t)
}
