package layering

import (
	"go/ast"
	"go/types"
	"path"
	"strings"
	"testing"
)

// maxSequencerMethods only goes down. Give a feature its own type.
const maxSequencerMethods = 58

func TestSequencerDoesNotGrow(t *testing.T) {
	methods := 0
	for _, f := range goFiles(t) {
		if f.isTest || path.Dir(f.name) != "placement/sequencer" {
			continue
		}
		for _, decl := range f.syntax.Decls {
			if d, ok := decl.(*ast.FuncDecl); ok && d.Recv != nil && strings.TrimPrefix(types.ExprString(d.Recv.List[0].Type), "*") == "Sequencer" {
				methods++
			}
		}
	}
	if methods != maxSequencerMethods {
		t.Errorf("Sequencer has %d methods, and the limit is %d: remove some, or lower the limit", methods, maxSequencerMethods)
	}
}
