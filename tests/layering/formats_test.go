package layering

import (
	"go/ast"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// formatsFile is the ladder of the versions of durable formats.
const formatsFile = "docs/internals/formats.md"

var formatConstant = regexp.MustCompile("`([A-Za-z]+)` ([0-9]+)")

// listedFormats reads the table: the constants and their values by "package.name".
// complaints are rows that contradict themselves.
func listedFormats(text string) (formats map[string]string, complaints []string) {
	formats = make(map[string]string)
	for line := range strings.Lines(text) {
		cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
		if len(cells) != 6 || strings.HasPrefix(cells[0], "-") || strings.TrimSpace(cells[0]) == "in" {
			continue
		}
		in, writes := strings.TrimSpace(cells[0]), strings.FieldsFunc(cells[3], notDigit)
		for _, c := range formatConstant.FindAllStringSubmatch(cells[5], -1) {
			formats[in+"."+c[1]] = c[2]
			writes = slices.DeleteFunc(writes, func(w string) bool { return w == c[2] })
		}
		if len(writes) > 0 {
			complaints = append(complaints, "no constant for version "+writes[0]+" of "+in+","+cells[1])
		}
	}
	return formats, complaints
}

func notDigit(r rune) bool { return r < '0' || r > '9' }

// formatsIn finds the constants of a file that are the version of a format: whole
// numbers whose name has the word.
func formatsIn(f *goFile) map[string]string {
	found := make(map[string]string)
	for _, decl := range f.syntax.Decls {
		d, ok := decl.(*ast.GenDecl)
		if !ok || d.Tok != token.CONST {
			continue
		}
		for _, spec := range d.Specs {
			s := spec.(*ast.ValueSpec)
			for i, name := range s.Names {
				if i >= len(s.Values) || !strings.Contains(strings.ToLower(name.Name), "format") {
					continue
				}
				if v, ok := s.Values[i].(*ast.BasicLit); ok && v.Kind == token.INT {
					found[path.Dir(f.name)+"."+name.Name] = v.Value
				}
			}
		}
	}
	return found
}

func TestFormatsAreListed(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(moduleRoot(t), formatsFile))
	if err != nil {
		t.Fatal(err)
	}
	listed, complaints := listedFormats(string(text))
	for _, c := range complaints {
		t.Errorf("%s: %s", formatsFile, c)
	}
	found := make(map[string]string)
	for _, f := range goFiles(t) {
		if !f.isTest {
			maps.Copy(found, formatsIn(f))
		}
	}
	for _, name := range sortedKeys(found) {
		if listed[name] != found[name] {
			t.Errorf("%s has no row for the constant %s = %s: add the version, and say what reads it", formatsFile, name, found[name])
		}
	}
	for _, name := range sortedKeys(listed) {
		if found[name] == "" {
			t.Errorf("%s lists %s, which is no constant: correct the row", formatsFile, name)
		}
	}
}

// A test that cannot fail proves nothing.
func TestListedFormatsAreRead(t *testing.T) {
	listed, complaints := listedFormats("| in | format | what it is | writes | reads | constants |\n|---|---|---|---|---|---|\n" +
		"| a/b | c | d | 1, 2 | 1, 2 | `xFormat` 1, `yFormat` 2 |\n| e | f | g | 4 | 3, 4 | `zFormat` 3 |\n")
	if want := map[string]string{"a/b.xFormat": "1", "a/b.yFormat": "2", "e.zFormat": "3"}; !maps.Equal(listed, want) {
		t.Errorf("read %v, want %v", listed, want)
	}
	if len(complaints) != 1 || !strings.Contains(complaints[0], "version 4 of e") {
		t.Errorf("complaints: %v", complaints)
	}
}
