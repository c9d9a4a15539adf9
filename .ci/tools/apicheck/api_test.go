package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"slices"
	"strings"
	"testing"
)

type module map[string]*types.Package

func (m module) Import(path string) (*types.Package, error) { return m[path], nil }

// compile returns a module with the packages q and p, of which p may import q, or its copy internal/q.
func compile(t *testing.T, p, q string) module {
	t.Helper()
	m, files := module{}, token.NewFileSet()
	for _, pkg := range [][2]string{{"q", q}, {"internal/q", q}, {"p", p}} {
		file, err := parser.ParseFile(files, "", "package "+path.Base(pkg[0])+";"+pkg[1], 0)
		if err == nil {
			m[pkg[0]], err = (&types.Config{Importer: m}).Check(pkg[0], files, []*ast.File{file}, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	delete(m, "internal/q")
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
		{"hidden type divided", "type t int; var A *t; func F(*t) {}", "type t int; type u int; var A *t; func F(*u) {}", "", "p.F: p.t has become both"},
		{"variadic", "func F([]int) {}", "func F(...int) {}", "", "p.F: changed"},
		{"not comparable", "type T struct{}", "type T struct{ a []int }", "", "p.T (comparable): removed"},
	} {
		breaks, _ := compare(compile(t, tc.released, ""), compile(t, tc.p, tc.q))
		if got := strings.Join(breaks, "\n"); !strings.HasPrefix(got, tc.want) || len(breaks) != min(len(tc.want), 1) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestInternalTypes(t *testing.T) {
	const (
		useT  = "func F() *q.T { return nil }"
		withT = "type T struct{ Next *T; U U }; type U int; func (U) M() {}"
	)
	released := compile(t, `import "internal/q";`+useT, withT+"; type Unused int")
	for _, tc := range []struct{ name, p, q, want string }{
		{"unexposed type removed", useT, withT, ""},
		{"renamed", "func F() *q.V { return nil }", "type V struct{ Next *V; U w }; type w int; func (w) M() {}", ""},
		{"field removed", useT, "type T struct{ Next *T }", "internal/q.T.U: removed"},
		{"method of a field removed", useT, "type T struct{ Next *T; U U }; type U int", "internal/q.U.M: removed"},
		{"new leak", useT + "; var V []q.U", withT, "p.V: exposes internal/q.U"},
		{"leak through an exposed type", useT, withT + "; type W int; func (U) N(W) {}", "internal/q.U.N: exposes internal/q.W"},
		{"new method of an exposed type", useT, withT + "; func (U) N(T) {}", ""},
		{"alias of an exposed type", useT + "; type T = q.T", withT, ""},
		{"leak through that alias", useT + "; type T = q.T", withT + "; type W int; func (T) N(W) {}", "internal/q.T.N: exposes internal/q.W"},
		{"alias", useT + "; var V []q.U; type U = q.U", withT, ""},
	} {
		current := compile(t, `import "internal/q";`+tc.p, tc.q)
		delete(released, "q")
		got, _ := compare(released, current)
		got = append(got, newLeaks(released, current)...)
		if tc.want == "" && len(got) > 0 || tc.want != "" && !slices.Contains(got, tc.want) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestTypeThatIsOnlyTakenKeepsItsMembers(t *testing.T) {
	// A program reaches the field without naming its type.
	compile(t, `import "q"; func arg[T any](func(*T)) *T { return new(T) }; var _ = arg(q.F).A`, "func F(*t) {}; type t struct{ A int }")
	for _, f := range []string{"func F(*t) {}", "func F(v *t) *t { return v }", "func F(func(*t)) {}"} {
		got, _ := compare(compile(t, f+"; type t struct{ A int }", ""), compile(t, f+"; type t struct{}", ""))
		if !slices.Contains(got, "p.t.A: removed") {
			t.Errorf("%s: got %q", f, got)
		}
	}
}
