package main

import (
	"encoding/json"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestMutantsApply(t *testing.T) {
	for _, m := range allMutants() {
		files, err := m.apply("../..")
		if err != nil || len(files) == 0 {
			t.Errorf("%s changes %d files: %v", m.name, len(files), err)
		}
		for file, text := range files {
			if _, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution); err != nil {
				t.Errorf("%s: %v", m.name, err)
			}
		}
		for _, e := range m.edits {
			if e.old == e.new || strings.HasPrefix(e.file, "tests/") || strings.HasSuffix(e.file, "_test.go") {
				t.Errorf("%s: its edit of %s does not change the product", m.name, e.file)
			}
		}
	}
}

func TestMutantsHaveUniqueNames(t *testing.T) {
	seen, wellFormed := map[string]bool{}, regexp.MustCompile(`^[a-z]+(-[a-z]+)*$`)
	for _, m := range allMutants() {
		if seen[m.name] || !wellFormed.MatchString(m.name) || !strings.HasSuffix(m.change, ".") {
			t.Errorf("%q needs a name of its own, in lower case with hyphens, and a sentence", m.name)
		}
		seen[m.name] = true
	}
}

func TestEveryRuleHasAMutant(t *testing.T) {
	page, err := os.ReadFile("../../docs/internals/revisions.md")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	want := []string{shortcutRule, repairRule}
	for _, match := range regexp.MustCompile(`(?m)^\*\*(R\d+) `).FindAllSubmatch(page, -1) {
		want = append(want, string(match[1]))
	}
	for point := range 4 {
		want = append(want, fmt.Sprint("promise ", point+1))
	}
	for _, m := range allMutants() {
		got = append(got, m.rule)
	}
	slices.Sort(want)
	slices.Sort(got)
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("the mutants break %q, and the rules are %q", got, want)
	}
}

func TestSampleHasEveryRuleAndRequiredMutant(t *testing.T) {
	sampled := sample()
	if len(sampled) != len(sampleWorlds) {
		t.Errorf("only %d of the sample's %d names are those of mutants", len(sampled), len(sampleWorlds))
	}
	for _, m := range allMutants() {
		if _, ok := sampleWorlds[m.name]; m.required && !ok {
			t.Errorf("the sample lacks %s", m.name)
		}
		if !slices.ContainsFunc(sampled, func(s mutant) bool { return s.rule == m.rule }) {
			t.Fatalf("the sample lacks a mutant of %s", m.rule)
		}
	}
}

func TestOverlayHasAllEditsOfAFile(t *testing.T) {
	root := t.TempDir()
	source := filepath.Join(root, "a.go")
	if err := os.WriteFile(source, []byte("one two two"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, e := range []edit{{"a.go", "two", ""}, {"a.go", "three", ""}, {"b.go", "one", ""}} {
		if _, err := (mutant{edits: []edit{e}}).apply(root); err == nil {
			t.Errorf("%v applies", e)
		}
	}
	path, err := mutant{edits: []edit{{"a.go", "one", "1"}, {"a.go", "two two", "2"}}}.writeOverlay(root, filepath.Join(root, "out"))
	if err != nil {
		t.Fatal(err)
	}
	var overlay struct{ Replace map[string]string }
	if content, err := os.ReadFile(path); err != nil || json.Unmarshal(content, &overlay) != nil {
		t.Fatalf("overlay %q: %v", content, err)
	}
	if content, err := os.ReadFile(overlay.Replace[source]); string(content) != "1 2" {
		t.Errorf("the replacement is %q: %v", content, err)
	}
}

func TestSmallConstantsApply(t *testing.T) {
	const file, mutation = "range/raftlog/long.go", "// a mutant's change\n"
	shipped, err := os.ReadFile(filepath.Join("../..", file))
	if err != nil {
		t.Fatal(err)
	}
	files, err := withSmallConstants(map[string]string{file: string(shipped) + mutation}, "../..")
	if err != nil {
		t.Fatal(err)
	}
	if text := files[file]; !strings.Contains(text, "maxPointDeletes = 8\n") || !strings.HasSuffix(text, mutation) {
		t.Errorf("%s lacks the small constant or the mutation:\n%s", file, text)
	}
}
