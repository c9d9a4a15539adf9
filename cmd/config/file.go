package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

const (
	// FileDirectory, in a value of a config file, stands for the directory of that file.
	FileDirectory = "${config-dir}"
	// maxFileBytes bounds a config file; a real one has a few kilobytes.
	maxFileBytes = 1 << 20
	// maxExpandedBytes bounds a file with its aliases expanded. A node counts as nodeBytes
	// plus its text.
	maxExpandedBytes = 16 << 20
	nodeBytes        = 256
)

var errExpansion = errors.New("too large with its aliases expanded; check for an alias that refers to itself")

// parseFile reads a config file: a YAML mapping (JSON is one) from keys to values. As in
// etcd, an empty value counts as unset, keys match in any case, the last of two equal keys
// wins, and only the first document is used.
func parseFile(l *loader, path string, content []byte) {
	f := &fileReader{budget: maxExpandedBytes, values: map[string]fileValue{}, forProxy: l.forProxy}
	if err := f.read(content); err != nil {
		l.problems = append(l.problems, fmt.Errorf("config file %s: %w", path, err))
		return
	}
	if len(f.values) == 0 && len(f.ignored) == 0 {
		l.warnf("%s is empty; using the defaults", path)
	}
	for _, w := range f.warnings {
		l.warnings = append(l.warnings, path+": "+w)
	}
	l.apply(func(name string, k kind) (setting, bool) {
		v := f.values[name]
		v.text = strings.ReplaceAll(v.text, FileDirectory, filepath.Dir(path))
		return setting{source: fmt.Sprintf("%s: line %d: %s", path, v.line, name), separator: ": ", text: flagText(k, v.text)}, v.text != ""
	})
	for _, u := range f.ignored {
		if u.protects != "" && !asksForSomething(f.values[u.protects].text) {
			l.problems = append(l.problems, fmt.Errorf("%s: %s; correct or remove it, or the server would be less protected than the file asks", path,
				strings.Replace(u.message, " is ignored;", ";", 1)))
		} else {
			l.warnings = append(l.warnings, path+": "+u.message)
		}
	}
	l.advertiseLocalhost()
}

// CheckFile returns the problems and the warnings of a config file for a node without data.
func CheckFile(path string, content []byte) error {
	l := &loader{}
	parseFile(l, path, content)
	l.config.EnsureDefaults()
	l.problems = append(append(l.problems, l.bootstrapProblems...), l.config.Validate(), l.config.validateBootstrap())
	l.warnings = append(l.warnings, l.config.Warnings()...)
	return l.problemsAndWarnings()
}

// problemsAndWarnings returns both as one error.
func (l *loader) problemsAndWarnings() error {
	for _, warning := range l.warnings {
		l.problems = append(l.problems, errors.New(strings.Replace(warning, " is ignored;", ";", 1)))
	}
	_, _, err := l.result()
	return err
}

// flagText converts a YAML 1.1 scalar to the syntax of a flag. A duration without a unit
// counts nanoseconds.
func flagText(k kind, text string) string {
	switch k {
	case boolean:
		switch strings.ToLower(text) {
		case "y", "yes", "on":
			return "true"
		case "n", "no", "off":
			return "false"
		}
	case number, numberOrText, duration:
		if _, ok := parseInteger(text); !ok {
			// Helm and JSON tools write large integers with an exponent.
			if v, err := strconv.ParseFloat(text, 64); err == nil && v == math.Trunc(v) {
				text = strconv.FormatFloat(v, 'f', 0, 64)
			}
		}
		if n, ok := parseInteger(text); ok && k == duration {
			return time.Duration(n).String()
		}
	}
	return text
}

func asksForSomething(text string) bool {
	return text != "" && !strings.EqualFold(flagText(boolean, text), "false")
}

// fileReader flattens a YAML file into values by flag name.
type fileReader struct {
	forProxy bool
	budget   int // bytes left of maxExpandedBytes
	values   map[string]fileValue
	ignored  []ignoredKey
	warnings []string
}

type fileValue struct {
	text string
	line int
}

// ignoredKey is a key that has no effect.
type ignoredKey struct {
	message string
	// protects is the security option that the key was evidently meant to set, if any.
	protects string
}

func (f *fileReader) read(content []byte) error {
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	for first := true; ; first = false {
		var document yaml.Node
		switch err := decoder.Decode(&document); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && first:
			return err
		case err != nil:
			f.warnings = append(f.warnings, "only the first YAML document is used; after it: "+err.Error())
			return nil
		case len(document.Content) == 0 || isNull(document.Content[0]):
		case first:
			if err := f.section(document.Content[0], ""); err != nil {
				return err
			}
		default:
			f.ignore(fmt.Sprintf("line %d: only the first YAML document is used", document.Line), document.Content[0], "")
		}
	}
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// resolve follows an alias and charges the node to the budget.
func (f *fileReader) resolve(n *yaml.Node) (*yaml.Node, error) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if f.budget -= nodeBytes + len(n.Value); f.budget < 0 {
		return nil, errExpansion
	}
	return n, nil
}

// section reads a mapping. path is its key in sections.
func (f *fileReader) section(n *yaml.Node, path string) error {
	n, err := f.resolve(n)
	if err != nil || isNull(n) {
		return err
	}
	if n.Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: expected `name: value` lines", n.Line)
	}
	// Merged keys go first, so that the mapping's own keys override them.
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i].Tag == "!!merge" {
			if err := f.merge(n.Content[i+1], path); err != nil {
				return err
			}
		}
	}
	seen := map[string]bool{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, err := f.resolve(n.Content[i])
		if err != nil {
			return err
		}
		if key.Tag == "!!merge" {
			continue
		}
		name := strings.ToLower(key.Value)
		if seen[name] {
			f.warnings = append(f.warnings, fmt.Sprintf("line %d: %q is set twice; the last value is used", key.Line, key.Value))
		}
		seen[name] = true
		if err := f.entry(path, name, key.Line, n.Content[i+1]); err != nil {
			return err
		}
	}
	return nil
}

// merge reads the value of a "<<" key. In a list, earlier mappings take precedence.
func (f *fileReader) merge(n *yaml.Node, path string) error {
	if n.Kind != yaml.SequenceNode {
		return f.section(n, path)
	}
	for i := len(n.Content) - 1; i >= 0; i-- {
		if err := f.section(n.Content[i], path); err != nil {
			return err
		}
	}
	return nil
}

func (f *fileReader) entry(path, key string, line int, value *yaml.Node) error {
	if inner := joinPath(path, key); isSection(inner) {
		return f.section(value, inner)
	}
	name, known := flagOfKey(path, key)
	isProxyOnly := slices.ContainsFunc(defaults.proxyOnlyOptions(), func(o option) bool { return o.name == name })
	if !known && !(f.forProxy && isProxyOnly) {
		f.unknown(path, key, line, value)
		return nil
	}
	text, err := f.text(value)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	f.values[name] = fileValue{text, line}
	return nil
}

// maxUnknownKeys bounds the keys that get a message; finding the nearest key is not free.
const maxUnknownKeys = 1000

func (f *fileReader) unknown(path, key string, line int, value *yaml.Node) {
	if len(f.ignored) >= maxUnknownKeys {
		return
	}
	near, isTypo := nearestKey(path, key)
	message := fmt.Sprintf("line %d: unknown key %.100q is ignored; the nearest known key is %q", line, joinPath(path, key), joinPath(path, near))
	if inner := joinPath(path, near); isTypo && isSection(inner) {
		f.ignore(message, value, inner)
		return
	}
	u := ignoredKey{message: message}
	if text, _ := f.text(value); isTypo && asksForSomething(text) { // no text if it is a mapping
		if name, _ := flagOfKey(path, near); isProtective(name) {
			u.protects = name
		}
	}
	f.ignored = append(f.ignored, u)
}

// ignore records that a mapping has no effect, with the security options that it sets.
func (f *fileReader) ignore(message string, n *yaml.Node, path string) {
	inner := &fileReader{budget: f.budget, values: map[string]fileValue{}, ignored: f.ignored}
	_ = inner.section(n, path) // what is malformed sets nothing
	f.budget = inner.budget
	before := len(f.ignored)
	for _, name := range sortedKeys(inner.values) {
		if isProtective(name) && asksForSomething(inner.values[name].text) {
			f.ignored = append(f.ignored, ignoredKey{message + " (it sets " + name + ")", name})
		}
	}
	if len(f.ignored) == before {
		f.ignored = append(f.ignored, ignoredKey{message: message})
	}
}

// text returns a scalar, or the items of a list joined by commas.
func (f *fileReader) text(n *yaml.Node) (string, error) {
	n, err := f.resolve(n)
	switch {
	case err != nil || isNull(n):
		return "", err
	case n.Kind == yaml.ScalarNode:
		return n.Value, nil
	case n.Kind != yaml.SequenceNode:
		return "", fmt.Errorf("line %d: expected a value or a list", n.Line)
	}
	items := make([]string, len(n.Content))
	for i, item := range n.Content {
		if item, err = f.resolve(item); err != nil {
			return "", err
		}
		if item.Kind != yaml.ScalarNode {
			return "", fmt.Errorf("line %d: a list may hold plain values only", item.Line)
		}
		items[i] = item.Value
	}
	return strings.Join(items, ","), nil
}
