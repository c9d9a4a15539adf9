package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"hash/crc32"
	"slices"
	"strings"
)

// edit is an insertion.
type edit struct {
	at   token.Pos
	text string
}

// rewriter collects the edits of one file. They add no line, so stack traces stay true.
type rewriter struct {
	name     string
	function string // that is being visited
	table    string // the variable that holds the sites
	sites    []string
	edits    []edit
}

// rewrite returns the instrumented source of a file.
func rewrite(name string, source []byte) ([]byte, error) {
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	r := rewriter{name: name, table: fmt.Sprintf("costSites%x", crc32.ChecksumIEEE([]byte(name)))}
	for _, decl := range file.Decls {
		if function, ok := decl.(*ast.FuncDecl); ok {
			r.function = function.Name.Name
			ast.Inspect(function, r.visit)
		}
	}
	if len(r.edits) == 0 {
		return source, nil
	}
	r.insert(file.Name.End(), `; import costmeter "github.com/hawser-kv/hawser/tests/costs/meter"`)
	slices.SortStableFunc(r.edits, func(a, b edit) int { return cmp.Compare(a.at, b.at) })
	var out []byte
	done := token.Pos(0)
	for _, e := range r.edits {
		out = append(out, source[done:e.at-file.FileStart]...)
		out = append(out, e.text...)
		done = e.at - file.FileStart
	}
	return fmt.Appendf(out, "%s\nvar %s = [...]costmeter.Site{%s}\n", source[done:], r.table, strings.Join(r.sites, ", ")), nil
}

func (r *rewriter) insert(at token.Pos, text string) { r.edits = append(r.edits, edit{at, text}) }

// site declares a site in the current function, and returns the expression for its address.
func (r *rewriter) site() string {
	r.sites = append(r.sites, fmt.Sprintf("{Name: %q}", r.name+":"+r.function))
	return fmt.Sprintf("&%s[%d]", r.table, len(r.sites)-1)
}

func (r *rewriter) visit(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.ForStmt:
		r.countSteps(n.Body)
	case *ast.RangeStmt:
		r.countSteps(n.Body)
	case *ast.FuncLit: // the body of a library's loop
		r.countSteps(n.Body)
	case *ast.BlockStmt:
		r.markLocks(n.List)
	case *ast.CaseClause:
		r.markLocks(n.Body)
	case *ast.CommClause:
		r.markLocks(n.Body)
	case *ast.CallExpr:
		if calls(n, "TryLock", "TryRLock") {
			r.insert(n.Pos(), "costmeter.Tried("+r.site()+", ")
			r.insert(n.End(), ")")
		}
	}
	return true
}

func (r *rewriter) countSteps(body *ast.BlockStmt) {
	r.insert(body.Lbrace+1, "costmeter.Step("+r.site()+");")
}

func (r *rewriter) markLocks(statements []ast.Stmt) {
	for _, s := range statements {
		switch s := s.(type) {
		case *ast.ExprStmt:
			if calls(s.X, "Lock", "RLock") {
				r.insert(s.End(), "; costmeter.Locked("+r.site()+")")
			} else if calls(s.X, "Unlock", "RUnlock") {
				r.insert(s.End(), "; costmeter.Unlocked()")
			}
		case *ast.DeferStmt:
			if calls(s.Call, "Unlock", "RUnlock") {
				r.insert(s.End(), "; defer costmeter.Unlocked()")
			}
		}
	}
}

// calls reports whether e calls one of the methods without arguments.
func calls(e ast.Expr, methods ...string) bool {
	call, ok := e.(*ast.CallExpr)
	if !ok || len(call.Args) > 0 {
		return false
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	return ok && slices.Contains(methods, method.Sel.Name)
}
