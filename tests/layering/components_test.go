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
	"backup/datadir", "backup/schedule", "follow", "follow/ingest", "follow/load", "follow/preflight", "follow/tenantmove",
	"internal/availability", "internal/capacity/monitor", "internal/tenancy", "internal/usage",
	"placement", "placement/client", "placement/membership",
	"placement/autocompact", "placement/catchup", "placement/expiry", "placement/leaders", "placement/retention",
	"proxy/admission", "proxy/check", "proxy/move", "proxy/quota", "proxy/rangerecovery", "proxy/stall", "proxy/standby", "proxy/watch",
	"range/compactor", "range/integrity", "range/metagroup", "range/stats",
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
	files := goFiles(t)
	for _, component := range components {
		seen := false
		for _, f := range files {
			if f.isTest || path.Dir(f.name) != component {
				continue
			}
			seen = true
			for _, n := range seamBypasses(f.syntax) {
				t.Errorf("%s: a component has no goroutine, timer or clock of its own: use package background", f.position(n))
			}
		}
		if !seen {
			t.Errorf("%s has no file: correct the list of components", component)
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
