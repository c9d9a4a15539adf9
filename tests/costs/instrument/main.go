// Instrument writes a build overlay in which the product's loops and locks report to tests/costs/meter,
// and its thresholds are small. It changes nothing in the checkout. Run it in the module's root:
//
//	go run ./tests/costs/instrument DIR
//	go test -overlay DIR/overlay.json ./tests/costs
package main

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// skipped are the directories that hold no code of a server.
var skipped = []string{"bin", "tests", "testdata", "docs", "packaging"}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: instrument DIR")
	}
	if err := writeOverlay(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func writeOverlay(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	replace := map[string]string{}
	pending := slices.Clone(thresholds)
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || path == ".":
			return err
		case d.IsDir() && (slices.Contains(skipped, d.Name()) || strings.HasPrefix(d.Name(), ".")):
			return filepath.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasSuffix(path, ".pb.go"):
			return nil
		}
		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name := filepath.ToSlash(path)
		source, pending = shrink(name, source, pending)
		rewritten, err := rewrite(name, source)
		if err != nil {
			return err
		}
		replace[path] = filepath.Join(dir, strings.ReplaceAll(name, "/", "_")+".txt")
		return os.WriteFile(replace[path], rewritten, 0o644)
	})
	if err != nil {
		return err
	}
	if len(pending) > 0 {
		return fmt.Errorf("these thresholds no longer exist: %v", pending)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o644)
}
