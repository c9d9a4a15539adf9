package layering

import (
	"go/ast"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// foreignMethods belong to the types of other modules, and may be looked for with an interface literal.
var foreignMethods = []string{"CloseWrite", "GetHeader", "GetKey", "SendCompress"}

// uncheckedAssertions returns the places that assert an interface of which no declaration has the compiler check an
// implementation. Such a declaration is "var _ I = v".
func uncheckedAssertions(files []*goFile) (found []string) {
	interfaces, checked := map[string]bool{}, map[string]bool{}
	asserted := map[string]string{}
	for _, f := range files {
		name := func(e ast.Expr) string {
			text, _, _ := strings.Cut(types.ExprString(e), "[")
			if strings.Contains(text, ".") {
				return text
			}
			return f.syntax.Name.Name + "." + text
		}
		for n := range ast.Preorder(f.syntax) {
			switch n := n.(type) {
			case *ast.ValueSpec:
				if n.Type != nil && n.Names[0].Name == "_" {
					checked[name(n.Type)] = true
				}
			case *ast.TypeSpec:
				if _, ok := n.Type.(*ast.InterfaceType); ok {
					interfaces[name(n.Name)] = true
				}
			case *ast.TypeAssertExpr:
				if literal, ok := n.Type.(*ast.InterfaceType); ok && slices.ContainsFunc(literal.Methods.List, isOwnMethod) {
					found = append(found, f.position(n))
				} else if n.Type != nil && !isContainerValue(n.X) {
					asserted[f.position(n)] = name(n.Type)
				}
			}
		}
	}
	for place, name := range asserted {
		if interfaces[name] && !checked[name] {
			found = append(found, place)
		}
	}
	slices.Sort(found)
	return found
}

// isContainerValue reports whether e takes a value back from a context or a list, where it was put with its type.
func isContainerValue(e ast.Expr) bool {
	text, _, _ := strings.Cut(types.ExprString(e), "(")
	return strings.HasSuffix(text, ".Value")
}

func isOwnMethod(m *ast.Field) bool {
	return len(m.Names) == 0 || !slices.Contains(foreignMethods, m.Names[0].Name)
}

func TestWiringFailsAtCompileTime(t *testing.T) {
	product := slices.DeleteFunc(goFiles(t), func(f *goFile) bool { return f.isTest || strings.HasPrefix(f.name, "tests/") })
	for _, place := range uncheckedAssertions(product) {
		t.Errorf("%s: a misspelt method would switch this off unnoticed: pass a typed value", place)
	}
}

func TestUncheckedAssertionsAreFound(t *testing.T) {
	const source = `package p
type ( A interface{ A() }; B interface{ B() }; C interface{ C() } )
var _ A = v; var _ B = v
var a = v.(A)
var b = v.(B)
var c = v.(C)
var d = v.(interface{ D() })
var e = v.(interface{ CloseWrite() error })`
	got := uncheckedAssertions([]*goFile{parseFile(t, "p.go", []byte(source))})
	if want := []string{"p.go:6", "p.go:7"}; !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}
