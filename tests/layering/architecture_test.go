package layering

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// sharedPage lists the packages of the top-level folders that have no design page.
const sharedPage = "internal/DESIGN.md"

// packageTables returns the section "Packages" of each top-level folder's design page, by the page's path.
func packageTables(t *testing.T) map[string]string {
	t.Helper()
	tables := make(map[string]string)
	for _, name := range moduleFiles(t) {
		if _, below, _ := strings.Cut(name, "/"); below != "DESIGN.md" {
			continue
		}
		text, err := os.ReadFile(filepath.Join(moduleRoot(t), name))
		if err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(text), "\n## Packages\n")
		tables[name], _, _ = strings.Cut(rest, "\n## ")
	}
	return tables
}

// pageOf returns the design page whose table must list a folder.
func pageOf(folder string, tables map[string]string) string {
	top, _, _ := strings.Cut(folder, "/")
	page := top + "/DESIGN.md"
	if _, ok := tables[page]; ok {
		return page
	}
	return sharedPage
}

// listedFolders returns the folders in the first column of a table of packages.
func listedFolders(text string) (folders []string) {
	_, table, _ := strings.Cut(text, "| folder | holds |")
	for line := range strings.Lines(table) {
		if !strings.HasPrefix(line, "|") {
			if len(folders) > 0 {
				break
			}
			continue
		}
		cell := strings.Split(line, "|")[1]
		for name := range strings.SplitSeq(cell, ",") {
			if name = strings.TrimSpace(name); name != "" && !strings.HasPrefix(name, "---") {
				folders = append(folders, name)
			}
		}
	}
	return folders
}

// The tables of packages are where people look first: they lack none, have none that is
// not there, and list each on its own component's page. A package below tests/ or for tests
// (its name ends in "text") may be left to the package above it.
func TestDesignPagesNameEveryFolder(t *testing.T) {
	tables := packageTables(t)
	var listed []string
	for _, page := range sortedKeys(tables) {
		for _, folder := range listedFolders(tables[page]) {
			if want := pageOf(folder, tables); page != want {
				t.Errorf("%s lists %s: move its row to %s", page, folder, want)
			}
			listed = append(listed, folder)
		}
	}
	there, inside := make(map[string]bool), make(map[string]bool) // folders with Go files; with any
	for _, name := range moduleFiles(t) {
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			inside[dir] = true
		}
		if strings.HasSuffix(name, ".go") && !strings.HasPrefix(name, ".") && path.Dir(name) != "." {
			there[path.Dir(name)] = true
		}
	}
	for _, folder := range sortedKeys(there) {
		above := path.Dir(folder)
		if (strings.HasPrefix(folder, "tests/") || strings.HasSuffix(folder, "text")) && slices.Contains(listed, above) {
			continue
		}
		if !slices.Contains(listed, folder) {
			t.Errorf("%s does not name %s: add it to the table of packages, with what it holds and what it must never do", pageOf(folder, tables), folder)
		}
	}
	for _, folder := range listed {
		if !inside[folder] {
			t.Errorf("the table of packages in %s names %s, which is not there: remove it", pageOf(folder, tables), folder)
		}
	}
}

// A test that cannot fail proves nothing.
func TestListedFoldersAreRead(t *testing.T) {
	const text = "intro\n\n| folder | holds | must never |\n|---|---|---|\n| a, b/c | x | y |\n| d | z | |\n\n| what | enters |\n|---|---|\n| e | f |\n"
	if got := strings.Join(listedFolders(text), " "); got != "a b/c d" {
		t.Errorf("listed: %s", got)
	}
}
