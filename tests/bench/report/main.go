// Command report generates the tables and charts of docs/benchmarks.md from
// docs/benchmarks/results.json, and records runs of tests/bench in that file.
//
//	go run ./tests/bench/report                                       regenerate
//	go run ./tests/bench/report -set one-node -from bin/bench.json    record a run first
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// Paths are relative to the docs directory.
const (
	pageFile    = "benchmarks.md"
	resultsFile = "benchmarks/results.json"
)

func main() {
	docs := flag.String("docs", "docs", "directory that holds "+pageFile)
	id := flag.String("set", "", "ID of the result set to replace")
	from := flag.String("from", "", "JSON output of tests/bench to replace it with")
	flag.Parse()
	if err := update(*docs, *id, *from); err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
		os.Exit(1)
	}
}

func update(docs, id, from string) error {
	files, err := generate(docs, id, from)
	if err != nil {
		return err
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(docs, name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// generate returns the contents of every generated file, by path. It writes nothing.
func generate(docs, id, from string) (map[string]string, error) {
	if (id == "") != (from == "") {
		return nil, errors.New("give both -set and -from, or neither")
	}
	var sets []resultSet
	if err := readJSON(filepath.Join(docs, resultsFile), &sets); err != nil {
		return nil, err
	}
	if id != "" {
		i := slices.IndexFunc(sets, func(s resultSet) bool { return s.ID == id })
		if i < 0 {
			return nil, fmt.Errorf("%s has no set %q; add it there first", resultsFile, id)
		}
		var r run
		if err := readJSON(from, &r); err != nil {
			return nil, err
		}
		if err := sets[i].record(r); err != nil {
			return nil, fmt.Errorf("%s: %w", from, err)
		}
	}
	text, err := os.ReadFile(filepath.Join(docs, pageFile))
	if err != nil {
		return nil, err
	}
	results, err := json.MarshalIndent(sets, "", "\t")
	if err != nil {
		return nil, err
	}
	page, files := string(text), map[string]string{resultsFile: string(results) + "\n"}
	for _, s := range sets {
		if err := s.validate(); err != nil {
			return nil, fmt.Errorf("%s: %w", resultsFile, err)
		}
		section := table(s)
		if !s.NoChart {
			name := "benchmarks/" + s.ID + ".svg"
			files[name] = chart(s)
			section += fmt.Sprintf("\n![%s: throughput relative to etcd](%s)\n", s.Title, name)
		}
		if page, err = replaceSection(page, s.ID, section); err != nil {
			return nil, err
		}
	}
	files[pageFile] = page
	return files, nil
}

func readJSON(name string, into any) error {
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}
