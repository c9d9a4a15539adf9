package main

import (
	"debug/buildinfo"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func readJSON(t *testing.T, into any, path ...string) {
	t.Helper()
	if err := json.Unmarshal([]byte(readText(t, path...)), into); err != nil {
		t.Fatalf("%v: %v", path, err)
	}
}

// expectDeclared checks that docs has an SBOM and a license for every module that a binary links.
func expectDeclared(t *testing.T, binary, docs string) {
	t.Helper()
	build, err := buildinfo.ReadFile(binary)
	if err != nil || len(build.Deps) == 0 {
		t.Fatalf("no modules in %s: %v", binary, err)
	}
	type component struct{ Name, Version string }
	var sbom struct {
		BOMFormat  string
		Components []component
	}
	readJSON(t, &sbom, docs, "sbom.cdx.json")
	release := "v" + strings.TrimPrefix(build.GoVersion, "go")
	if text := readText(t, docs, "sbom.cdx.json"); !strings.Contains(text, `"purl": "pkg:golang/stdlib@`+release+`"`) || strings.Contains(text, "golang/std@") {
		t.Error("scanners would not recognise the package URL of Go's library")
	}
	if sbom.BOMFormat != "CycloneDX" || !slices.Contains(sbom.Components, component{"stdlib", release}) {
		t.Errorf("the SBOM is not CycloneDX, or lacks %s: %v", build.GoVersion, sbom)
	}
	for _, module := range build.Deps {
		if !slices.Contains(sbom.Components, component{module.Path, module.Version}) {
			t.Errorf("the SBOM lacks %s %s", module.Path, module.Version)
		}
		licensed := false
		_ = fs.WalkDir(os.DirFS(filepath.Join(docs, "licenses/modules", module.Path)), ".", func(path string, _ fs.DirEntry, _ error) error {
			name := strings.ToUpper(filepath.Base(path))
			licensed = licensed || strings.HasPrefix(name, "LICEN") || strings.HasPrefix(name, "COPYING")
			return nil // a missing directory has no license
		})
		if !licensed {
			t.Errorf("%s lacks the license of %s", docs, module.Path)
		}
	}
}

func TestDistArchiveDeclaresItsContents(t *testing.T) {
	dir, name := t.TempDir(), "hawser-*-"+runtime.GOOS+"-"+runtime.GOARCH
	runProgram(t, dir, "tar", "--strip-components=1", "-xzf", artifact(t, name+".tar.gz"))
	expectDeclared(t, filepath.Join(dir, "hawser"), dir)
	if readText(t, artifact(t, name+".cdx.json")) != readText(t, dir, "sbom.cdx.json") {
		t.Error("the SBOM beside the archive differs from the one in it")
	}
}
