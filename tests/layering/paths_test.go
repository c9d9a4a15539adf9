package layering

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var pathLike = regexp.MustCompile(`[\w-]+(?:/[\w-]+)*(?:\.[a-z]+)?`)

// missingPaths returns the files and folders that a Markdown text names outside links and that
// do not exist. A Go file without a folder is in that of the path before it, as in
// "a/b.go and c.go". Other words with a slash count only if they start with an existing folder.
func missingPaths(text string, exists func(name string) bool) (missing []string) {
	folder := "."
	for _, line := range proseLines(text) {
		for _, name := range pathLike.FindAllString(linkTarget.ReplaceAllString(line, ""), -1) {
			top, _, nested := strings.Cut(name, "/")
			isGo := path.Ext(name) == ".go"
			switch {
			case isGo && nested:
				folder = path.Dir(name)
			case isGo:
				name = path.Join(folder, name)
			case nested && exists(top):
				folder = name
			default:
				continue
			}
			if !exists(name) {
				missing = append(missing, name)
			}
		}
	}
	return missing
}

func TestArchitectureNamesExistingPaths(t *testing.T) {
	root, texts := moduleRoot(t), map[string]string{}
	for _, page := range []string{"ARCHITECTURE.md", "cmd/DESIGN.md", "internal/DESIGN.md"} {
		text, err := os.ReadFile(filepath.Join(root, page))
		if err != nil {
			t.Fatal(err)
		}
		texts[page] = string(text)
	}
	exists := func(name string) bool {
		_, err := os.Stat(filepath.Join(root, name))
		return err == nil
	}
	for _, page := range sortedKeys(texts) {
		for _, name := range missingPaths(texts[page], exists) {
			t.Errorf("%s names %s, which does not exist: name the code's new place", page, name)
		}
	}
}

func TestMissingPathsAreFound(t *testing.T) {
	const text = "a/b.go, c.go and gone.go do I/O ([x](a/link.md)).\n```\na/fenced.go\n```\n| a/d, e.go | a/old | old/f.go |"
	got := missingPaths(text, func(name string) bool {
		return slices.Contains([]string{"a", "a/b.go", "a/c.go", "a/d", "a/d/e.go"}, name)
	})
	if want := []string{"a/gone.go", "a/old", "old/f.go"}; !slices.Equal(got, want) {
		t.Errorf("missing paths %q, want %q", got, want)
	}
}
