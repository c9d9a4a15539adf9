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

// picture says which packages of this module each package may import. The first line that matches a package counts,
// and "x/..." is x and all below it. Every package may import the shared ones, which in turn import no others.
// A word with a "!" is a package of this module or a name of facilities, and must not be imported.
//
// proxy, range and placement never import each other: they share messages in
// proto and interfaces that each declares for itself; cmd/node wires them.
const picture = `
mvcc/...              !proto/rangepb !proto/placementpb !internal/tenancy !time !net !os !raft !grpc
proto/...             !net !os !raft !pebble
internal/durable      !time !net !os !raft !grpc !pebble
internal/expbackoff   !net !os !raft !grpc !pebble
internal/stages       !net !os !raft !grpc !pebble
internal/background/... !net !os !raft !grpc !pebble
internal/capacity/... !os !raft !grpc !pebble
internal/inprocess    !os !raft !pebble
internal/invariants   !time !net
internal/kube         !kubernetes !time !net !os !raft !grpc !pebble
internal/kubeobject   !kubernetes !net !os !raft !pebble
internal/logging      !net !raft !grpc !pebble
internal/scratch      !net !raft !grpc
internal/textfile     !time !net !raft !grpc !pebble
internal/...          !net !os !raft

range/raftlog         !mvcc !time !net !os !grpc
range/raftgroup       range/raftlog !mvcc !time !net !os !grpc
range/replica         range/raftgroup range/raftlog range/store !net !os !grpc
range/engine          range/raftlog !net !raft !grpc
range/store           range/engine !mvcc !net !os !raft !grpc
range/snapshot        range/engine range/raftlog range/replica !time !net !os !raft !grpc
range/peernet/route   !mvcc !time !net !os !raft !grpc !pebble
range/peernet         range/peernet/route !mvcc !raft !grpc !pebble
range/transport       range/peernet/... !mvcc !os !raft !pebble
range/metagroup       range/raftgroup range/replica range/store !net !os !raft !grpc
range/remote          range/replica range/snapshot !net !os !raft !pebble
range/host            range/... !range/remote !range/transport !range/peernet/... !net !os !raft
range/...             range/engine range/host !net !os !raft

placement/auth        !mvcc !time !net !os !raft !grpc !pebble
placement/meta        placement/auth !mvcc !time !net !os !raft !grpc
placement/planner     !mvcc !net !os !raft !grpc !pebble
placement/control     placement/meta placement/planner !mvcc !time !net !os !raft !grpc !pebble
placement/sequencer   placement/auth placement/control placement/meta !mvcc !time !net !os !raft !grpc !pebble
placement/client      !net !os !raft !grpc !pebble
placement/remote      !net !os !raft !pebble
placement/membership  placement/client placement/meta !os !raft
placement/autocompact !net !os !raft !grpc !pebble
placement/catchup     placement/client !time !net !os !raft !grpc !pebble
placement/expiry      !net !os !raft !grpc !pebble
placement/leaders     placement/planner !net !os !raft !grpc !pebble
placement/retention   !net !os !raft !grpc !pebble
placement             placement/... !net !os !grpc

proxy/admission       !net !os !raft !grpc !pebble
proxy/watch           !net !os !raft !grpc !pebble
proxy/quota           !net !os !raft !grpc !pebble
proxy/router          proxy/admission proxy/spill !net !os !raft !grpc !pebble
proxy/audit           !net !raft !pebble
proxy/auth            !net !raft !grpc !pebble
proxy/inspect         proxy/router !net !os !raft
proxy/guard           proxy/audit proxy/auth proxy/origin proxy/router proxy/tenant proxy/watch !net !os !raft !pebble
proxy/forward         proxy/... !proxy/move !proxy/tenantapi !net !os !raft !pebble
proxy/move            proxy/... !proxy/tenantapi !net !os !raft !pebble
proxy/tenantapi       proxy/... !proxy/forward !proxy/move !net !os !raft !pebble
proxy                 proxy/... !proxy/standby !proxy/tenant !proxy/forward !proxy/move !proxy/tenantapi !raft !pebble
proxy/...             proxy/... !proxy !proxy/standby !proxy/tenant !proxy/forward !proxy/move !proxy/tenantapi !os !raft !pebble

backup/archive        !net !raft !grpc !pebble
backup/etcdfile       !time !net !raft !grpc !pebble
backup/s3             backup/archive !raft !grpc !pebble
backup/remotedir      backup/datadir range/engine !raft !grpc
backup/online         backup/... placement/auth !net !raft !pebble
backup/past           backup/... !net !os !raft !pebble
backup/...            backup/... placement/... range/... !backup/s3 !net !raft

follow/errkind        !time !net !os !raft !grpc !pebble
follow/ingest         follow/errkind proxy/router !net !os !raft !grpc !pebble
follow/load           backup backup/etcdfile follow/ingest !net !os !raft !grpc !pebble
follow                backup/etcdfile follow/errkind follow/ingest follow/load placement/auth proxy/standby !net !os !raft !grpc !pebble
follow/tenantmove     backup follow follow/errkind follow/ingest follow/load placement/auth proxy/... !proxy !net !os !raft !grpc !pebble
follow/preflight      backup/etcdfile follow proxy/standby !net !os !raft !grpc !pebble
follow/grpcsource     backup/online follow/... proxy/standby !os !raft !pebble

cmd/pki               cmd/config !raft !grpc !pebble
cmd/tlsport           proxy/goaway range/peernet !raft !grpc !pebble
cmd/config            !raft !pebble
cmd/node              backup/... cmd/... follow/... placement/... proxy/... range/... !backup/s3
cmd/hawser            backup/... cmd/... follow proxy/audit proxy/inspect !mvcc !raft !pebble
embed/...             backup/... cmd/... embed proxy

tests/...             backup/... cmd/... embed/... follow/... placement/... proxy/... range/... tests/...
`

// shared are the packages that belong to no component.
var shared = []string{"internal/...", "mvcc/...", "proto/..."}

// facilities are the ways to a clock, the network, files, the engine, Raft and Kubernetes' modules.
var facilities = map[string][]string{
	"time":       {"time"},
	"net":        {"net/..."},
	"os":         {"os/..."},
	"grpc":       {"google.golang.org/grpc/..."},
	"pebble":     {"github.com/cockroachdb/pebble/v2/..."},
	"raft":       {"go.etcd.io/raft/v3", "go.etcd.io/raft/v3/tracker"},
	"kubernetes": {"k8s.io/...", "sigs.k8s.io/..."},
}

// rule is one line of the picture.
type rule struct {
	pattern            string
	allowed, forbidden []string
}

func parsePicture() (rules []rule) {
	for line := range strings.Lines(picture) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		r := rule{pattern: words[0], allowed: slices.Clone(shared)}
		for _, w := range words[1:] {
			name, banned := strings.CutPrefix(w, "!")
			switch {
			case !banned:
				r.allowed = append(r.allowed, name)
			case facilities[name] != nil:
				r.forbidden = append(r.forbidden, facilities[name]...)
			default:
				r.forbidden = append(r.forbidden, module+"/"+name)
			}
		}
		rules = append(rules, r)
	}
	return rules
}

func matchesAny(patterns []string, pkg string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, pkg) })
}

// matches tells if a pattern of the picture covers a package.
func matches(pattern, pkg string) bool {
	base, tree := strings.CutSuffix(pattern, "/...")
	return pkg == base || tree && strings.HasPrefix(pkg, base+"/")
}

// mayImport checks one import of one package against the picture. A package without a line may import nothing.
func mayImport(rules []rule, pkg, imported string) bool {
	i := slices.IndexFunc(rules, func(r rule) bool { return matches(r.pattern, pkg) })
	if i < 0 || matchesAny(rules[i].forbidden, imported) {
		return false
	}
	ours, isOurs := strings.CutPrefix(imported, module+"/")
	return !isOurs || matchesAny(rules[i].allowed, ours)
}

func TestImportsFollowThePicture(t *testing.T) {
	rules := parsePicture()
	for _, f := range goFiles(t) {
		if f.isTest {
			continue // a test may bring what it needs
		}
		for _, spec := range f.syntax.Imports {
			if !mayImport(rules, path.Dir(f.name), strings.Trim(spec.Path.Value, `"`)) {
				t.Errorf("%s: the picture does not allow the import of %s: declare an interface with the methods used, and let cmd/node pass the value; "+
					"if the design did change, change the picture and ARCHITECTURE.md too", f.position(spec), spec.Path.Value)
			}
		}
	}
	for _, r := range rules {
		if !slices.ContainsFunc(moduleFiles(t), func(name string) bool { return matches(r.pattern, path.Dir(name)) }) {
			t.Errorf("the picture has a line for %s, which does not exist: remove the line", r.pattern)
		}
	}
}

// The checker itself: a test that cannot fail proves nothing.
func TestThePictureRefusesWhatItShould(t *testing.T) {
	rules := parsePicture()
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
		{"mvcc", module + "/internal/durable", false},
		{"range/engine", module + "/range/replica", true},
		{"range/engine", "net", true},
		{"placement/meta", module + "/mvcc", true},
		{"mvcc", module + "/range/replica", true},
		{"mvcc", "time", true},
		{"mvcc", "net/http", true},
		{"range/replica", "go.etcd.io/raft/v3", false},
		{"placement/sequencer", "time", true},
		{"cmd/node", module + "/placement/sequencer", false},
		{"cmd/node", module + "/tests/compat", true},
		{"tests/compat", module + "/cmd/node", false},
		{"internal/usage", module + "/proxy/router", true},
		{"proxy/gateway", module + "/proxy", true},
		{"proxy", module + "/proxy/standby", true},
		{"proxy", module + "/proxy/tenant", true},
		{"proxy/guard", module + "/proxy/standby", true},
		{"proxy/forward", module + "/proxy", false},
		{"nowhere", "fmt", true},
	} {
		if bad := !mayImport(rules, tc.pkg, tc.imported); bad != tc.bad {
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

// parsedFiles is nil until goFiles has run. The tests of this package run one at a time.
var parsedFiles []*goFile

// goFiles returns every Go file of this module that is not generated. The tests share their syntax trees.
func goFiles(t *testing.T) []*goFile {
	t.Helper()
	if parsedFiles == nil {
		parsedFiles = parseGoFiles(t)
	}
	return slices.Clone(parsedFiles)
}

func parseGoFiles(t *testing.T) []*goFile {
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
