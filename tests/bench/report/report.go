// Package report keeps the results of the benchmarks, and generates every published figure from them.
package report

import (
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// Page is the benchmark page. Like the other files, it is named from the root of the repository.
const Page = "docs/reference/benchmarks.md"

const (
	resultsFile  = "docs/benchmarks/results.json"
	chartFile    = "docs/benchmarks/kubernetes.svg"
	overviewFile = "docs/benchmarks/overview.svg"
	targetsFile  = "docs/internals/targets.md"
	readmeFile   = "README.md"
)

//go:embed *.tmpl
var templates embed.FS

// readmeParts are the templates whose text stands in the README, between <!-- begin NAME --> and <!-- end NAME -->.
var readmeParts = []string{"cpu", "links", "large", "benchmarks"}

// Load returns the results below a directory, which may have none.
func Load(root string) (records []harness.Record, _ error) {
	text, err := os.ReadFile(filepath.Join(root, resultsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &records)
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", resultsFile, err)
	}
	return records, nil
}

// Publish replaces the results of some sections below a directory, and generates the pages there. It takes the README's
// other text from the working directory. If a page cannot be generated, it changes nothing.
func Publish(root string, measured ...harness.Record) error {
	records, err := Load(root)
	if err != nil {
		return err
	}
	for _, r := range measured {
		if i := slices.IndexFunc(records, func(old harness.Record) bool { return old.Section == r.Section }); i >= 0 {
			records[i] = r
		} else {
			records = append(records, r)
		}
	}
	readme, err := os.ReadFile(readmeFile)
	if err != nil {
		return fmt.Errorf("run this in the root of the repository: %w", err)
	}
	files, err := generate(records, string(readme))
	if err != nil {
		return err
	}
	// The results come last, so that a section counts as finished only when its figures are published.
	for _, name := range []string{Page, chartFile, overviewFile, targetsFile, readmeFile, resultsFile} {
		if err := replace(filepath.Join(root, name), files[name]); err != nil {
			return err
		}
	}
	return nil
}

// replace writes a file so that an interruption leaves the old text or the new.
func replace(name, text string) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(name+".new", []byte(text), 0o644); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}

// generate returns the text of each file.
func generate(all results, readme string) (map[string]string, error) {
	t, err := template.ParseFS(templates, "*.tmpl")
	if err != nil {
		return nil, err
	}
	var errs []error
	render := func(name string) string {
		var text strings.Builder
		errs = append(errs, t.ExecuteTemplate(&text, name, all))
		return text.String()
	}
	for _, part := range readmeParts {
		begin, end := "<!-- begin "+part+" -->", "<!-- end "+part+" -->"
		before, rest, _ := strings.Cut(readme, begin)
		_, after, found := strings.Cut(rest, end)
		if !found {
			return nil, fmt.Errorf("the README needs %s and %s", begin, end)
		}
		readme = before + begin + render(part) + end + after
	}
	encoded, err := json.MarshalIndent(all, "", "\t")
	files := map[string]string{
		Page: render("page.tmpl"), targetsFile: render("targets.tmpl"), readmeFile: readme,
		chartFile: kubernetesChart(all.Section("kubernetes")), overviewFile: overviewChart(all), resultsFile: string(encoded) + "\n",
	}
	return files, errors.Join(append(errs, err)...)
}
