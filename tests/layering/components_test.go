package layering

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"slices"
	"strings"
	"testing"
)

// components are the packages whose background work runs only through package background, so
// that the simulation runs it as a server does.
var components = []string{
	"availability", "backup/datadir", "backup/schedule", "follow/load", "follow", "follow/ingest", "proxy/check", "range/integrity",
	"placement", "placement/discovery", "placement/join", "placement/membership", "range/metagroup",
	"placement/autocompact", "placement/catchup", "placement/contact", "placement/expiry", "proxy/stall",
	"internal/tenancy/history", "follow/internal/tenantcopy", "placement/leaders", "placement/retention", "placement/retry", "space/alarm", "space/prefixquota", "space/quota", "space/reclaim",
	"proxy/admission", "proxy/watch", "range/compactor", "range/materialiser", "range/stats", "range/internal/scrub",
	"internal/tenancy/bulkload", "proxy/internal/movein", "proxy/standby", "internal/timing/turn", "internal/survey",
	"internal/capacity/monitor",
}

// bypasses lists the functions that start a goroutine or a timer, or read the system clock.
var bypasses = map[string][]string{
	"time":    {"After", "AfterFunc", "NewTicker", "NewTimer", "Now", "Since", "Sleep", "Tick", "Until"},
	"context": {"AfterFunc", "WithDeadline", "WithDeadlineCause", "WithTimeout", "WithTimeoutCause"},
	"sync":    {"WaitGroup", "Cond", "NewCond"},
}

// seamBypasses returns the places where a file starts or waits for something outside the seam.
func seamBypasses(file *ast.File) (found []ast.Node) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			found = append(found, n)
		case *ast.SelectorExpr:
			if pkg, ok := n.X.(*ast.Ident); ok && (pkg.Name == "errgroup" || slices.Contains(bypasses[pkg.Name], n.Sel.Name)) {
				found = append(found, n)
			}
		}
		return true
	})
	return found
}

func TestComponentsUseTheSeamForTimeAndGoroutines(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range goFiles(t) {
		pkg := path.Dir(f.name)
		if f.isTest || !slices.Contains(components, pkg) {
			continue
		}
		seen[pkg] = true
		for _, n := range seamBypasses(f.syntax) {
			t.Errorf("%s: a component has no goroutine, timer or clock of its own: use package background", f.position(n))
		}
	}
	for _, pkg := range components {
		if !seen[pkg] {
			t.Errorf("%s does not exist: correct the list of components", pkg)
		}
	}
}

func TestSeamBypassesAreFound(t *testing.T) {
	statements := []string{"go f()", "time.NewTicker(1)", "time.Now()", "context.WithTimeout(ctx, 1)", "var wg sync.WaitGroup"}
	source := "package p\nfunc f() {\n_ = t.Now().Add(time.Second)\n" + strings.Join(statements, "\n") + "\n}"
	file, err := parser.ParseFile(token.NewFileSet(), "p.go", source, 0)
	if err != nil {
		t.Fatal(err)
	}
	if got := seamBypasses(file); len(got) != len(statements) {
		t.Errorf("found %d of %d bypasses", len(got), len(statements))
	}
}
