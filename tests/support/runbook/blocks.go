// Package runbook runs the manual's commands in tests. Its callers are two levels below tests/.
package runbook

import (
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const docs = "../../../docs/"

// Fenced visits the language and the content of a text's code blocks in some languages.
func Fenced(text string, languages ...string) iter.Seq2[string, string] {
	block := regexp.MustCompile("(?ms)^```(" + strings.Join(languages, "|") + ")\n(.*?)^```$")
	return func(yield func(language, content string) bool) {
		for _, m := range block.FindAllStringSubmatch(text, -1) {
			if !yield(m[1], m[2]) {
				return
			}
		}
	}
}

// Blocks are the code blocks that a test has not used yet, by page.
type Blocks map[string][]string

// Read returns the blocks of the pages that match the patterns. A page is a path below docs/, without ".md".
func Read(t *testing.T, patterns ...string) Blocks {
	t.Helper()
	blocks := Blocks{}
	for _, pattern := range patterns {
		paths, err := filepath.Glob(docs + pattern + ".md")
		if len(paths) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, path := range paths {
			page := strings.TrimSuffix(strings.TrimPrefix(path, docs), ".md")
			blocks[page] = blocksOf(read(t, page))
		}
	}
	return blocks
}

// Section returns the blocks below a second-level heading.
func Section(t testing.TB, page, heading string) []string {
	t.Helper()
	_, rest, found := strings.Cut(read(t, page), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("docs/%s.md has no section %q", page, heading)
	}
	section, _, _ := strings.Cut(rest, "\n## ")
	return blocksOf(section)
}

func read(t testing.TB, page string) string {
	t.Helper()
	text, err := os.ReadFile(docs + page + ".md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func blocksOf(text string) (blocks []string) {
	for _, block := range Fenced(text, "sh", "yaml") {
		blocks = append(blocks, block)
	}
	return blocks
}

// Take removes and returns the first block of a page that contains a text.
func (b Blocks) Take(t *testing.T, page, text string) string {
	t.Helper()
	i := slices.IndexFunc(b[page], func(block string) bool { return strings.Contains(block, text) })
	if i < 0 {
		t.Fatalf("docs/%s.md has no further block with %q; update this test", page, text)
	}
	block := b[page][i]
	b[page] = slices.Delete(b[page], i, i+1)
	return block
}

// ExpectNone fails the test for each block that is left.
func (b Blocks) ExpectNone(t *testing.T) {
	t.Helper()
	for page, blocks := range b {
		for _, block := range blocks {
			t.Errorf("add a step for this block of docs/%s.md:\n%s", page, block)
		}
	}
}
