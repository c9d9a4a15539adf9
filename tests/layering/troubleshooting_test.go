package layering

import (
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Operators search docs/reference/messages.md for the text in their log, so every message in
// its "Message" columns must be part of a string in the product.
func TestTroubleshootingQuotesRealMessages(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(moduleRoot(t), "docs", "reference", "messages.md"))
	if err != nil {
		t.Fatal(err)
	}
	var literals []string
	for _, f := range goFiles(t) {
		if f.isTest || strings.HasPrefix(f.name, "tests/") {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				text, _ := strconv.Unquote(lit.Value) // the parser has validated it
				literals = append(literals, text)
			}
			return true
		})
	}
	quoted, inTable := 0, false
	for line := range strings.Lines(string(page)) {
		inTable = strings.HasPrefix(line, "| Message |") || inTable && strings.HasPrefix(line, "|")
		if !inTable {
			continue
		}
		for _, span := range codeSpan.FindAllString(strings.Split(line, "|")[1], -1) {
			quoted++
			if message := strings.Trim(span, "`"); !slices.ContainsFunc(literals, func(l string) bool { return strings.Contains(l, message) }) {
				t.Errorf("docs/reference/messages.md quotes %s, which the product does not print: update the row", span)
			}
		}
	}
	if quoted == 0 {
		t.Error("docs/reference/messages.md has no table with a Message column")
	}
}
