// Package layering keeps the rules of this repository that a compiler does not:
// who may import whom, and a few habits. Each failure says what to do.
package layering

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/hawser-kv/hawser"

// picture says for each package which packages of this module it may import,
// lowest first. "x/..." is x and all below it. Words with a "!" are packages of
// others, or of Go, that it must not import, with all below them: they would let a
// clock, the network, files, the engine or Raft in where ARCHITECTURE.md says
// "must never". A "+" is an exception from that.
//
// A shared leaf needs no mention if the package could make all of the leaf's imports itself.
// Any package may import internal/process/invariants and internal/risk.
//
// proxy, range and placement never import each other: they share messages in
// proto and interfaces that each declares for itself; cmd/node wires them.
const picture = `
# what all durable formats share
durable                                                                    !time !net !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2

# the seam for time and goroutines, which any package that may import "time" may use
background                                                                 !net !os

# where a request's time goes; it has no clock of its own
stages                                                                     !net !os

# the limit on repeated log lines
loglimit                                                                   !net !os

# the destinations of logs
logfile                                                                    !net

# when a node has enough storage space
space                                                                      !time !net !os

# messages, keys of the engine
proto/adminpb          proto/rangepb
proto/placementpb      proto/rangepb
proto/rangepb
proto/depositpb
mvcc/keys
range/keys

# what is unavailable, and why
availability           loglimit proto/adminpb proto/placementpb proto/rangepb  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2

# data at revisions: no Raft, no network, no clock, no ranges and their messages
mvcc/spans                                                                 !time !net !go.etcd.io/raft/v3 !google.golang.org/grpc
mvcc/counts            durable mvcc/keys                                   !time !net !go.etcd.io/raft/v3 !google.golang.org/grpc
mvcc                   stages durable mvcc/...                             !time !net !go.etcd.io/raft/v3 !google.golang.org/grpc

# values of mvcc in messages of rangepb, for ranges on another node
proto/rangewire        internal/codec/kvcodec mvcc proto/rangepb proto/placementpb                !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2

# shared leaves
internal/access/exposure                                                   !time !net !os !google.golang.org/grpc
internal/access/permit                                                     !time !net !os
internal/capacity/batching                                                 !net !os
internal/capacity/load proto/placementpb                                   !net !os
internal/capacity/machine                                                  !time !net !os
internal/capacity/monitor                                                  !net !os
internal/capacity/rangesize proto/placementpb                              !time !net !os
internal/capacity/sendlimit                                                !os
internal/capacity/voters proto/placementpb                                 !time !net !os
internal/capacity/workbudget                                               !net !os
internal/codec/fields                                                      !time !net !os
internal/codec/kvcodec internal/process/invariants                         !time !net !os
internal/codec/pbregistry
internal/deposit       durable proto/placementpb proto/rangepb range/keys  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc
internal/deposit/depositrpc internal/deposit proto/depositpb               !net !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
internal/eventlog      durable proto/adminpb proto/placementpb proto/rangepb range/keys  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc
internal/kube                                                              !time !net !os !k8s.io !sigs.k8s.io
internal/migrate       mvcc/counts proto/placementpb                       !time !net !os
internal/process/fatal                                                     !net
internal/process/inprocess
internal/process/invariants                                                !time !net
internal/process/starts                                                    !time !net !os
internal/rewrite                                                           !net !os
internal/risk                                                              !time !net !os
internal/textfile                                                          !time !net
internal/storage/extsort                                                   !time !net !os
internal/storage/gc    mvcc/keys                                           !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc
internal/storage/mismatch                                                  !time !net !os
internal/storage/outline                                                   !time !net !os
internal/storage/tablefile                                                 !time !net !os
internal/storage/unlinked                                                  !net
internal/survey        proto/placementpb proto/rangepb                     !net !os
internal/tenancy/bulkload                                                  !net !os
internal/tenancy/cutover proto/placementpb                                 !time !net !os !google.golang.org/grpc
internal/tenancy/departure proto/placementpb                               !time !net !os !google.golang.org/grpc
internal/tenancy/floors internal/storage/gc proto/placementpb proto/rangepb  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc
internal/tenancy/history mvcc proto/adminpb proto/placementpb proto/rangepb              !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
internal/tenancy/hold  proto/placementpb                                   !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
internal/tenancy/importmark                                                !time !net !os !google.golang.org/grpc
internal/tenancy/leaseid                                                   !time !net !os !google.golang.org/grpc
internal/tenancy/leaseowner proto/placementpb                              !time !net !os !google.golang.org/grpc
internal/tenancy/movestate proto/placementpb                               !time !net !os !google.golang.org/grpc
internal/tenancy/retained proto/placementpb proto/rangepb                  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
internal/timing/beat                                                       !net !os
internal/timing/clusterclock proto/placementpb                             !net !os
internal/timing/doubling                                                   !time !net !os
internal/timing/durations                                                  !net !os
internal/timing/pacing                                                     !net !os
internal/timing/patience                                                   !net !os
internal/timing/revtime                                                    !time !net !os
internal/timing/timestamps                                                 !net !os
internal/timing/turn                                                       !net !os
internal/timing/waits                                                      !net !os
internal/upstream      proto/adminpb                                       !net !os

# ranges
range/shortage                                                             !time !net !go.etcd.io/raft/v3 !google.golang.org/grpc
range/cgroup                                                               !time !net !os
range/raftlog          durable range/keys range/shortage                   !time !net !google.golang.org/grpc
range/raftgroup        range/raftlog range/shortage proto/rangepb          !time !net !google.golang.org/grpc
range/internal/clip    durable mvcc proto/rangepb range/keys               !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc
range/internal/flow    proto/rangepb                                       !net !os
range/replica          stages range/internal/flow range/internal/clip durable range/store range/raftgroup range/raftlog range/keys range/shortage mvcc mvcc/spans proto/rangepb proto/placementpb  !time !net !google.golang.org/grpc
range/engine           loglimit durable range/raftlog range/keys range/shortage range/cgroup mvcc mvcc/keys space  !net !go.etcd.io/raft/v3 !google.golang.org/grpc
range/store            range/engine range/keys range/shortage space        !net !google.golang.org/grpc !go.etcd.io/raft/v3 +go.etcd.io/raft/v3/raftpb
range/host             range/internal/flow durable range/store range/engine range/replica range/raftgroup range/raftlog range/snapshot range/keys range/shortage mvcc mvcc/keys proto/... space  !net !go.etcd.io/raft/v3 +go.etcd.io/raft/v3/raftpb !google.golang.org/grpc
range/metagroup        range/raftgroup range/replica range/shortage range/store  !time !net !os !google.golang.org/grpc !go.etcd.io/raft/v3 +go.etcd.io/raft/v3/raftpb
range/remote           mvcc proto/...                                      !net !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
range/peernet/route                                                        !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
range/peernet          loglimit range/peernet/route                        !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
range/transport        loglimit range/peernet/...                                   !os !github.com/cockroachdb/pebble/v2 !go.etcd.io/raft/v3 +go.etcd.io/raft/v3/raftpb
range/snapshot         internal/storage/gc range/internal/clip durable mvcc range/keys range/raftlog range/replica proto/rangepb  !time !net !os !google.golang.org/grpc !go.etcd.io/raft/v3 +go.etcd.io/raft/v3/raftpb
range/internal/scrub   durable range/keys proto/rangepb                    !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc
range/integrity        internal/storage/gc range/internal/scrub loglimit range/engine range/host range/keys range/shortage mvcc proto/...  !net !os !go.etcd.io/raft/v3
range/stats/internal/sizerows durable range/keys                           !time !net !os
range/stats            internal/storage/gc internal/process/invariants range/stats/internal/sizerows range/cgroup mvcc proto/...  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc
range/compactor        internal/storage/gc range/shortage                  !net !go.etcd.io/raft/v3 !google.golang.org/grpc
range/materialiser     mvcc range/shortage                                  !net !go.etcd.io/raft/v3 !google.golang.org/grpc

# placement
placement/auth         proto/placementpb proto/rangepb                     !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/lease        internal/process/invariants -                       !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/meta         internal/tenancy/floors durable placement/auth range/keys proto/rangepb proto/placementpb  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc
placement/control      internal/capacity/load space placement/meta placement/planner proto/rangepb proto/placementpb  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/sequencer    internal/tenancy/hold internal/tenancy/floors placement/auth placement/control placement/lease placement/meta proto/rangepb proto/placementpb  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/contact      -  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/catchup      placement/contact placement/planner proto/rangepb proto/placementpb  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/expiry       -  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/autocompact  mvcc                                                !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/retention    internal/tenancy/history internal/storage/gc internal/tenancy/floors mvcc proto/placementpb  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/planner      proto/rangepb proto/placementpb                     !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/client       proto/placementpb                  !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/retry        proto/placementpb                                   !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/leaders      placement/planner proto/rangepb proto/placementpb   !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/membership   durable placement/client placement/meta placement/retry range/keys proto/rangepb proto/placementpb  !os !go.etcd.io/raft/v3
placement/join         durable placement/membership placement/retry proto/placementpb   !net/http !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/etcddiscovery   !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
placement/discovery    placement/membership proto/placementpb   !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
placement/remote       loglimit placement/client proto/placementpb  !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
placement              placement/... proto/rangepb proto/placementpb range/keys  !net !google.golang.org/grpc

# keeping a node within its storage space
space/alarm            placement/client placement/retry proto/placementpb                   !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
space/prefixquota      internal/tenancy/history mvcc proto/adminpb proto/placementpb proto/rangepb  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
space/quota                                                                !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
space/budget                                                               !time !net !os
space/reclaim          range/engine                     !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2

# proxy: owns no data, so it never sees the engine
proxy/internal/fairshare                                                   !time !net !os
proxy/userlimit/internal/ratelimit                                                   !net !os
proxy/admission        proxy/internal/fairshare mvcc                             !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
backup/scratch         internal/storage/unlinked range/cgroup              !net !go.etcd.io/raft/v3 !google.golang.org/grpc
proxy/internal/h2split                                                     !os !google.golang.org/grpc
proxy/internal/joining                                                     !time !net !os
proxy/internal/largejson proxy/internal/spill                              !time !os
proxy/internal/spill   backup/scratch proxy/internal/fairshare             !time !net !go.etcd.io/raft/v3
proxy/txn              mvcc proto/rangepb proto/placementpb                !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
proxy/remote           internal/deposit proto/depositpb proxy/admission proxy/watch mvcc proto/rangepb proto/rangewire proto/placementpb  !net !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy/router           proxy/admission proto/depositpb internal/deposit internal/storage/gc internal/codec/kvcodec proxy/internal/spill proxy/internal/fairshare proxy/txn mvcc proto/rangepb proto/placementpb  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
proxy/tenant           proxy/internal/spill mvcc proto/placementpb         !time !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
proxy/userlimit        proxy/userlimit/internal/ratelimit proto/placementpb                                   !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
proxy/internal/callstats proto/adminpb                                     !net !os
proxy/traffic          proto/adminpb proxy/internal/callstats              !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
proxy/inspect          internal/tenancy/history internal/eventlog proxy/router proxy/traffic mvcc proto/...           !net !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy/auth             internal/textfile proto/placementpb                                   !net !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
proxy/check            internal/storage/gc mvcc proto/adminpb proto/placementpb proto/rangepb  !net !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy/console          proxy/audit proto/adminpb                                       !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy/audit            logfile loglimit mvcc proto/adminpb proto/electionpb proto/lockpb proto/placementpb  !net !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy/tracing          loglimit                                            !net !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy/stall            proto/rangepb  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
proxy/standby          internal/upstream proto/placementpb                 !net !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy/internal/movein  proto/adminpb mvcc mvcc/spans proto/placementpb proxy/standby  !net !os
proxy/gateway          proxy/internal/largejson proto/lockpb proto/electionpb                       !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy/watch            proxy/internal/joining internal/storage/gc internal/process/invariants mvcc mvcc/spans proto/rangepb proto/placementpb  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
proxy/admin            availability proxy/check proxy/console proxy/inspect proxy/remote proxy/router mvcc proto/... space  !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
proxy                  internal/storage/gc internal/deposit/depositrpc internal/tenancy/floors backup/scratch proxy/internal/movein proxy/internal/fairshare loglimit proxy/... mvcc proto/... space space/prefixquota  !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2

# backups: etcd's files, and their conversion to and from an engine
backup/recovery        placement/auth proto/adminpb backup backup/etcdfile durable mvcc placement/meta range/engine range/keys range/raftlog range/replica range/shortage proto/placementpb proto/rangepb  !time !net !os !google.golang.org/grpc
backup/etcdfile        backup/scratch internal/storage/unlinked mvcc proto/placementpb  !time !net !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
backup/archive         durable mvcc proto/placementpb                      !net !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
backup/s3              backup/archive                                      !go.etcd.io/raft/v3 !google.golang.org/grpc
backup/datadir         backup/... mvcc placement/membership placement/meta range/engine range/keys range/raftlog range/replica proto/... space  !net !go.etcd.io/raft/v3
backup/export          backup/... mvcc placement/auth range/engine range/integrity range/shortage proto/...  !net !go.etcd.io/raft/v3
backup/schedule        backup/archive backup/online proto/placementpb      !net !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
backup/online          placement/auth backup/... mvcc proto/adminpb proto/placementpb proto/rangepb proxy/standby  !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
backup                 internal/storage/gc proto/rangepb backup/... mvcc placement/auth placement/meta proto/placementpb  !time !net !go.etcd.io/raft/v3 !google.golang.org/grpc
backup/tenantimport    backup/... mvcc placement/auth proto/adminpb proto/placementpb  !os !go.etcd.io/raft/v3

# following another cluster
follow/ingest          mvcc proxy/router proto/placementpb proto/rangepb  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
follow/load            internal/storage/gc internal/tenancy/floors backup backup/etcdfile backup/scratch follow/ingest mvcc range/shortage proto/placementpb  !net !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
follow/internal/tenantcopy internal/tenancy/bulkload backup follow/ingest follow/load mvcc placement/auth proto/placementpb proxy/admission proxy/router proxy/tenant space/prefixquota  !net !os !google.golang.org/grpc
follow                 backup/scratch follow/internal/tenantcopy placement/auth follow/ingest follow/load mvcc proto/adminpb proto/placementpb  !net !os !go.etcd.io/raft/v3 !google.golang.org/grpc !github.com/cockroachdb/pebble/v2
follow/preflight       follow follow/load internal/tenancy/cutover proto/adminpb  !net !os !google.golang.org/grpc
follow/grpcsource      proto/placementpb follow follow/ingest follow/load follow/preflight mvcc proxy/standby proto/adminpb  !os !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2

# cmd knows everybody; its flags and commands know no data
cmd/version
cmd/config             internal/textfile logfile                                             !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2
cmd/node               internal/textfile availability loglimit backup/... durable follow/... space/... cmd/config cmd/version proxy/... range/... placement/... mvcc/... proto/...
cmd/hawser/internal/authors proto/adminpb proxy/audit  !net !os
cmd/hawser/internal/kubeobject internal/kube                               !net !os
cmd/hawser/internal/valuetext cmd/hawser/internal/kubeobject internal/kube  !net !os
cmd/hawser/internal/kubecheck cmd/hawser/internal/kubeobject internal/kube internal/tenancy/bulkload  !net !os
cmd/hawser/internal/past cmd/hawser/internal/kubecheck cmd/hawser/internal/kubeobject backup backup/archive backup/online backup/scratch mvcc proto/adminpb proto/placementpb proto/rangepb  !net !os
cmd/hawser             internal/textfile cmd/hawser/internal/... internal/eventlog backup/tenantimport availability backup/... follow cmd/config cmd/version cmd/node proto/adminpb proto/placementpb proto/rangepb  !go.etcd.io/raft/v3 !github.com/cockroachdb/pebble/v2

# the node as a library
embed/internal/disk
embed                  embed/internal/disk backup/archive backup/datadir backup/s3 cmd/config cmd/node proxy
embed/embedtest        embed/...

# tests may import everything
tests/...              backup/tenantimport embed/... loglimit backup/... durable follow/... space/... cmd/... proxy/... range/... placement/... mvcc/... proto/... tests/...
`

// rule is one line of the picture.
type rule struct {
	pattern   string
	allowed   []string
	forbidden []string
	excepted  []string
	// imports are those that the package makes.
	imports []string
}

func parsePicture(t *testing.T) []rule {
	t.Helper()
	var rules []rule
	for line := range strings.Lines(picture) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "#" {
			continue
		}
		r := rule{pattern: words[0]}
		for _, w := range words[1:] {
			if name, ok := strings.CutPrefix(w, "!"); ok {
				r.forbidden = append(r.forbidden, name)
			} else if name, ok := strings.CutPrefix(w, "+"); ok {
				r.excepted = append(r.excepted, name)
			} else {
				r.allowed = append(r.allowed, w)
			}
		}
		rules = append(rules, r)
	}
	for _, f := range goFiles(t) {
		if r := findRule(rules, path.Dir(f.name)); r != nil && !f.isTest {
			for _, spec := range f.syntax.Imports {
				r.imports = append(r.imports, strings.Trim(spec.Path.Value, `"`))
			}
		}
	}
	return rules
}

var (
	// sharedLeaves belong to no component.
	sharedLeaves = []string{"internal/...", "background", "stages"}
	// foundations are all that they may import besides each other.
	foundations = []string{"durable", "mvcc/...", "proto/...", "range/keys"}
)

func matchesAny(patterns []string, pkg string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, pkg) })
}

// matches tells if a pattern of the picture covers a package.
func matches(pattern, pkg string) bool {
	base, tree := strings.CutSuffix(pattern, "/...")
	return pkg == base || tree && strings.HasPrefix(pkg, base+"/")
}

func findRule(rules []rule, pkg string) *rule {
	for i := range rules {
		if matches(rules[i].pattern, pkg) {
			return &rules[i]
		}
	}
	return nil
}

// violations checks one import of one package against the picture.
func violations(rules []rule, pkg, imported string) (remedy string, bad bool) {
	r := findRule(rules, pkg)
	if r == nil {
		return "has no line in the picture of tests/layering: add one, at the height where it belongs", true
	}
	ours, isOurs := strings.CutPrefix(imported, module+"/")
	if !isOurs {
		for _, f := range r.forbidden {
			if matches(f+"/...", imported) && !slices.Contains(r.excepted, imported) {
				return "must not import " + imported + ": let the caller pass what is needed, through an interface declared here", true
			}
		}
		return "", false
	}
	if matchesAny(r.allowed, ours) || ours == "internal/process/invariants" || ours == "internal/risk" {
		return "", false
	}
	refused := func(imported string) bool {
		_, bad := violations(rules, pkg, imported)
		return bad
	}
	if leaf := findRule(rules, ours); leaf != nil && matchesAny(sharedLeaves, ours) && !slices.ContainsFunc(leaf.imports, refused) {
		return "", false
	}
	return "must not import " + ours + ": declare an interface with the methods used and let cmd/node pass the value; " +
		"if the design did change, change the picture, ARCHITECTURE.md and the code together", true
}

func TestImportsFollowThePicture(t *testing.T) {
	rules := parsePicture(t)
	seen := make(map[string]bool)
	for _, name := range moduleFiles(t) {
		if strings.HasSuffix(name, ".go") { // generated ones too
			seen[path.Dir(name)] = true
		}
	}
	for _, f := range goFiles(t) {
		pkg := path.Dir(f.name)
		if f.isTest || pkg == "." {
			continue // a test may bring what it needs; the root has no code
		}
		if findRule(rules, pkg) == nil {
			remedy, _ := violations(rules, pkg, "")
			t.Errorf("%s %s", pkg, remedy)
			continue
		}
		for _, spec := range f.syntax.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				t.Fatal(err)
			}
			if remedy, bad := violations(rules, pkg, imported); bad {
				t.Errorf("%s: %s %s", f.position(spec), pkg, remedy)
			}
		}
	}
	for _, r := range rules {
		if !slices.ContainsFunc(sortedKeys(seen), func(pkg string) bool { return matches(r.pattern, pkg) }) {
			t.Errorf("the picture of tests/layering has a line for %s, which does not exist: remove the line", r.pattern)
		}
	}
}

func TestSharedLeavesImportNoComponent(t *testing.T) {
	for _, r := range parsePicture(t) {
		for _, allowed := range r.allowed {
			if matchesAny(sharedLeaves, r.pattern) && !matchesAny(sharedLeaves, allowed) && !matchesAny(foundations, allowed) {
				t.Errorf("%s imports %s, so it is no leaf: move it into its owner's internal folder", r.pattern, allowed)
			}
		}
	}
}

// The checker itself: a test that cannot fail proves nothing.
func TestThePictureRefusesWhatItShould(t *testing.T) {
	rules := parsePicture(t)
	for _, tc := range []struct {
		pkg, imported string
		bad           bool
	}{
		{"proxy", module + "/range/store", true},
		{"proxy/router", module + "/placement/sequencer", true},
		{"range/store", module + "/proxy", true},
		{"range/host", module + "/proxy/router", true},
		{"range/host", module + "/placement/client", true},
		{"range/store", module + "/range/host", true},
		{"range/store", module + "/range/raftlog", true},
		{"range/store", module + "/range/replica", true},
		{"range/store", module + "/mvcc", true},
		{"range/store", "go.etcd.io/raft/v3", true},
		{"range/store", "go.etcd.io/raft/v3/tracker", true},
		{"range/store", "go.etcd.io/raft/v3/raftpb", false},
		{"proxy", "github.com/cockroachdb/pebble/v2", true},
		{"placement/sequencer", "github.com/cockroachdb/pebble/v2/vfs", true},
		{"placement/meta", "go.etcd.io/raft/v3", true},
		{"cmd/hawser", module + "/mvcc", true},
		{"mvcc", module + "/proto/rangepb", true},
		{"mvcc", module + "/durable", false},
		{"range/engine", module + "/range/replica", true},
		{"range/engine", "net", true},
		{"placement/meta", module + "/mvcc", true},
		{"mvcc", module + "/range/replica", true},
		{"mvcc", module + "/range/keys", true},
		{"mvcc", "time", true},
		{"mvcc", "net/http", true},
		{"mvcc", "go.etcd.io/raft/v3/raftpb", true},
		{"range/replica", "go.etcd.io/raft/v3", false},
		{"placement/sequencer", "time", true},
		{"cmd/node", module + "/placement/sequencer", false},
		{"cmd/node", module + "/tests/compat", true},
		{"tests/compat", module + "/cmd/node", false},
		{"mvcc", module + "/internal/timing/doubling", false},
		{"mvcc", module + "/internal/timing/turn", true},
		{"mvcc", module + "/internal/migrate", true},
		{"nowhere", "fmt", true},
	} {
		if _, bad := violations(rules, tc.pkg, tc.imported); bad != tc.bad {
			t.Errorf("%s imports %s: refused %v, want %v", tc.pkg, tc.imported, bad, tc.bad)
		}
	}
}

// goFile is one parsed Go file of the module.
type goFile struct {
	name   string // slash path from the module's root
	isTest bool
	set    *token.FileSet
	syntax *ast.File
}

func (f *goFile) position(n ast.Node) string {
	return f.name + ":" + strconv.Itoa(f.set.Position(n.Pos()).Line)
}

// goFiles parses every Go file of this module that is not generated.
func goFiles(t *testing.T) []*goFile {
	t.Helper()
	root := moduleRoot(t)
	var files []*goFile
	for _, name := range moduleFiles(t) {
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, ".pb.go") || strings.HasPrefix(name, ".") {
			continue
		}
		content, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, parseFile(t, name, content))
	}
	if len(files) == 0 {
		t.Fatal("no Go files found")
	}
	return files
}

func parseFile(t *testing.T, name string, content []byte) *goFile {
	t.Helper()
	set := token.NewFileSet()
	syntax, err := parser.ParseFile(set, name, content, parser.SkipObjectResolution|parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	return &goFile{
		name: name, isTest: strings.HasSuffix(name, "_test.go"), set: set, syntax: syntax,
	}
}

// moduleRoot is the folder with go.mod, above this package.
func moduleRoot(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs(filepath.Join("..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(root, "go.mod")); err != nil {
		t.Fatal(err)
	}
	return root
}

// moduleFiles lists the files of the repository by their slash path from its
// root, without what is built or downloaded.
func moduleFiles(t *testing.T) []string {
	t.Helper()
	root := moduleRoot(t)
	var names []string
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}
		if d.IsDir() {
			if slices.Contains([]string{".git", "bin", "data"}, name) || strings.HasSuffix(name, ".hawser") {
				return filepath.SkipDir
			}
			return nil
		}
		if d.Type().IsRegular() && name != ".git" { // in a linked work tree git keeps a file there
			names = append(names, filepath.ToSlash(name))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
