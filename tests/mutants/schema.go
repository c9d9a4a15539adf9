package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A build takes longer than most hunts, so mutants share one: a mutant schema. Each changed function
// begins with a copy of its mutated body, which runs if this variable names the mutant.
const selectorVariable = "HAWSER_MUTANT"

// source is a Go file, divided into the bodies of its functions and the text around them.
type source struct {
	pkg string
	// around has one more element than bodies. results has the result list of each function.
	around, bodies, results []string
}

func parseSource(text string) (source, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "", text, parser.SkipObjectResolution)
	if err != nil {
		return source{}, err
	}
	offset := files.File(file.Pos()).Offset
	s, at := source{pkg: file.Name.Name}, 0
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil {
			open, end := offset(f.Body.Lbrace), offset(f.Body.Rbrace)
			s.around, s.bodies = append(s.around, text[at:open+1]), append(s.bodies, text[open+1:end])
			s.results, at = append(s.results, strings.TrimSpace(text[offset(f.Type.Params.End()):open])), end
		}
	}
	s.around = append(s.around, text[at:])
	return s, nil
}

// schema collects the mutants of one build.
type schema struct {
	root    string
	sources map[string]source
	// branches has, by file and function, the statements that go before its body.
	branches map[string][]string
}

func newSchema(root string) *schema {
	return &schema{root: root, sources: map[string]source{}, branches: map[string][]string{}}
}

// add reports false for a mutant that changes more than the bodies of functions.
func (s *schema) add(m mutant) (bool, error) {
	texts, err := m.apply(s.root)
	if err != nil {
		return false, err
	}
	mutated := map[string]source{}
	for file, text := range texts {
		if err := s.load(file); err != nil {
			return false, err
		}
		if mutated[file], err = parseSource(text); err != nil {
			return false, fmt.Errorf("mutant %s: %s: %w", m.name, file, err)
		}
		if !slices.Equal(mutated[file].around, s.sources[file].around) {
			return false, nil
		}
	}
	for file, changed := range mutated {
		for i, body := range changed.bodies {
			if body == s.sources[file].bodies[i] {
				continue
			}
			call := fmt.Sprintf("return func() %s {%s}()", changed.results[i], body)
			if changed.results[i] == "" {
				call = fmt.Sprintf("func() {%s}(); return", body)
			}
			s.branches[file][i] += fmt.Sprintf("if selectedMutant == %q { %s };", m.name, call)
		}
	}
	return true, nil
}

func (s *schema) load(file string) error {
	if _, ok := s.sources[file]; ok {
		return nil
	}
	text, err := os.ReadFile(filepath.Join(s.root, file))
	if err == nil {
		s.sources[file], err = parseSource(string(text))
		s.branches[file] = make([]string, len(s.sources[file].bodies))
	}
	return err
}

// files returns the changed and the new files by their paths in the module.
func (s *schema) files() map[string]string {
	files := map[string]string{}
	for file, src := range s.sources {
		var text strings.Builder
		for i, body := range src.bodies {
			text.WriteString(src.around[i] + s.branches[file][i] + body)
		}
		files[file] = text.String() + src.around[len(src.bodies)]
		files[filepath.Join(filepath.Dir(file), "selected_mutant.go")] =
			fmt.Sprintf("package %s\n\nimport \"os\"\n\nvar selectedMutant = os.Getenv(%q)\n", src.pkg, selectorVariable)
	}
	return files
}
