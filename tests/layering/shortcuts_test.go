package layering

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestEveryShortcutNamesATestThatExists(t *testing.T) {
	const page = "docs/internals/testing.md"
	text, err := os.ReadFile(filepath.Join(moduleRoot(t), page))
	if err != nil {
		t.Fatal(err)
	}
	exists := map[string]bool{}
	for _, f := range goFiles(t) {
		for _, d := range f.syntax.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && f.isTest {
				exists[fn.Name.Name] = true
			}
		}
	}
	tables := strings.Split(string(text), "\n| Shortcut |")[1:]
	if len(tables) == 0 {
		t.Fatalf("%s has no table of shortcuts", page)
	}
	testName := regexp.MustCompile(`\bTest[A-Z]\w+`)
	for _, table := range tables {
		table, _, _ = strings.Cut(table, "\n\n")
		for _, row := range strings.Split(table, "\n")[2:] {
			names := testName.FindAllString(row, -1)
			if len(names) == 0 {
				t.Errorf("%s: name the test that crosses this shortcut: %s", page, row)
			}
			if strings.HasSuffix(row, "| |") {
				t.Errorf("%s: name the check of this shortcut, or say why it needs none: %s", page, row)
			}
			for _, name := range names {
				if !exists[name] {
					t.Errorf("%s names %s, which does not exist: name the test that crosses its shortcut now", page, name)
				}
			}
		}
	}
}
