package layering

import (
	"go/ast"
	"go/types"
	"path"
	"slices"
	"strings"
	"testing"
)

// These numbers only go down. Give a feature its own type, and export only what another package needs.
const (
	maxSequencerMethods = 95
	maxExportedNames    = 3382
)

func TestSequencerAndExportedNamesDoNotGrow(t *testing.T) {
	methods, exported := 0, 0
	count := func(names ...*ast.Ident) {
		for _, name := range names {
			if name.IsExported() {
				exported++
			}
		}
	}
	for _, f := range goFiles(t) {
		if top, _, _ := strings.Cut(f.name, "/"); f.isTest || f.syntax.Name.Name == "main" || top == "tests" || top == "embed" || slices.Contains(strings.Split(f.name, "/"), "internal") {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				receiver := ""
				if n.Recv != nil {
					receiver = strings.TrimPrefix(types.ExprString(n.Recv.List[0].Type), "*")
				}
				if receiver == "Sequencer" && path.Dir(f.name) == "placement/sequencer" {
					methods++
				}
				if receiver == "" || ast.IsExported(receiver) {
					count(n.Name)
				}
			case *ast.TypeSpec:
				count(n.Name)
			case *ast.ValueSpec:
				count(n.Names...)
			default:
				return true
			}
			return false
		})
	}
	if methods != maxSequencerMethods {
		t.Errorf("Sequencer has %d methods, and the limit is %d: remove some, or lower the limit", methods, maxSequencerMethods)
	}
	if exported != maxExportedNames {
		t.Errorf("importable packages export %d names, and the limit is %d: remove some, or lower the limit", exported, maxExportedNames)
	}
}
