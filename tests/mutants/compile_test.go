package main

import (
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"strings"
	"testing"
)

// A mutant's old text may still occur although its new text names something that is gone. Checking
// types finds that in a fraction of the time of a build.
func TestMutantsCompile(t *testing.T) {
	if testing.Short() {
		t.Skip("it needs the compiled packages")
	}
	t.Chdir("../..")
	positions := token.NewFileSet()
	checker := types.Config{Importer: compiledPackages(t, positions)}
	for _, m := range allMutants() {
		changed, err := m.apply(".")
		if err != nil {
			t.Fatal(err)
		}
		for file := range changed {
			dir := path.Dir(file)
			if _, err := checker.Check(dir, positions, parsePackage(t, positions, dir, changed), nil); err != nil {
				t.Errorf("%s: %v", m.name, err)
			}
		}
	}
}

// compiledPackages imports what the simulation depends on from the build cache.
func compiledPackages(t *testing.T, positions *token.FileSet) types.Importer {
	out, err := exec.Command("go", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./tests/simulation").Output()
	if err != nil {
		t.Fatal(err)
	}
	archives := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, archive, _ := strings.Cut(strings.TrimSpace(line), " ")
		archives[name] = archive
	}
	return importer.ForCompiler(positions, "gc", func(name string) (io.ReadCloser, error) { return os.Open(archives[name]) })
}

// parsePackage parses the files of a directory, with the given texts in place of some.
func parsePackage(t *testing.T, positions *token.FileSet, dir string, changed map[string]string) (files []*ast.File) {
	pkg, err := build.ImportDir(dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range pkg.GoFiles {
		name = path.Join(dir, name)
		var source any
		if text, ok := changed[name]; ok {
			source = text
		}
		file, err := parser.ParseFile(positions, name, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	return files
}
