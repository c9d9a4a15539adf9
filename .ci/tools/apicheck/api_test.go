package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

type module map[string]*types.Package

func (m module) Import(path string) (*types.Package, error) { return m[path], nil }

// compile returns a module with the packages q and p, of which p may import q.
func compile(t *testing.T, p, q string) module {
	t.Helper()
	m, files := module{}, token.NewFileSet()
	for _, pkg := range [][2]string{{"q", q}, {"p", p}} {
		file, err := parser.ParseFile(files, "", "package "+pkg[0]+";"+pkg[1], 0)
		if err == nil {
			m[pkg[0]], err = (&types.Config{Importer: m}).Check(pkg[0], files, []*ast.File{file}, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func TestCompare(t *testing.T) {
	const withT = "type T struct{ A int }; func (*T) M(a T) {}; func F(*T) {}"
	for _, tc := range []struct{ name, released, p, q, want string }{
		{"additions", withT, "type T struct{ A, B int }; func (T) M(b T) {}; var F func(*T); func G() {}", "", ""},
		{"moved", withT, `import "q"; type T = q.U; func F(*q.U) {}`, "type U struct{ A int }; func (*U) M(U) {}", ""},
		{"moved without a method", withT, `import "q"; type T = q.U; func F(*T) {}`, "type U struct{ A int }", "(*p.T).M: removed"},
		{"another type", withT, `import "q"; type T struct{ A int }; func (*T) M(T) {}; func F(*q.T) {}`, "type T struct{ A int }", "p.F: changed"},
		{"removed", "const C = 1", "", "", "p.C: removed"},
		{"field type", "type T struct{ A int }", "type T struct{ A int64 }", "", "p.T.A: changed"},
		{"promoted field", "type T struct{ *u }; type u struct{ A int }", "type T struct{}", "", "p.T.A: removed"},
		{"field now promoted", "type T struct{ A int }", "type T struct{ u }; type u struct{ A int }", "", "p.T.A (in literals): removed"},
		{"wider interface", "type I interface{ A() }", "type I interface{ A(); B() }", "", "p.I: changed"},
		{"pointer receiver", "type T int; func (T) M() {}", "type T int; func (*T) M() {}", "", "p.T.M: removed"},
		{"variadic", "func F([]int) {}", "func F(...int) {}", "", "p.F: changed"},
		{"not comparable", "type T struct{}", "type T struct{ a []int }", "", "p.T (comparable): removed"},
	} {
		breaks, _ := compare(compile(t, tc.released, ""), compile(t, tc.p, tc.q))
		if got := strings.Join(breaks, "\n"); !strings.HasPrefix(got, tc.want) || len(breaks) != min(len(tc.want), 1) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}
