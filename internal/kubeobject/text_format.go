package kubeobject

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

var errTooDeep = errors.New("it is nested too deeply")

// maxIndentation bounds the sum of the depths of a value's lines. Without it, a megabyte of brackets would become
// gigabytes of spaces.
func maxIndentation(value []byte) int { return 8*len(value) + 10_000 }

// maxYAMLNodes bounds what is shown as YAML, whose encoder needs about a kilobyte for each node.
const maxYAMLNodes = 100_000

// treeSize has the number of a tree's nodes, and the sum of the depths of its lines.
type treeSize struct{ nodes, indentation int }

func (s *treeSize) add(tree any, depth int) {
	s.nodes++
	s.indentation += depth
	switch tree := tree.(type) {
	case map[string]any:
		for _, child := range tree {
			s.add(child, depth+1)
		}
	case []any:
		for _, child := range tree {
			s.add(child, depth+1)
		}
	case string:
		s.indentation += depth * strings.Count(tree, "\n")
	}
}

// jsonIndentation returns the sum of the depths of the lines that valid JSON has once it is indented.
func jsonIndentation(text []byte) (sum int) {
	depth, inString := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '{', c == '[':
			depth++
			sum += 2 * depth
		case c == '}', c == ']':
			depth--
		case c == ',':
			sum += depth
		}
	}
	return sum
}

// indentJSON changes only the white space of a JSON object or array. It returns any other value as it is.
func indentJSON(value []byte) string {
	text := bytes.Trim(value, " \t\r\n")
	var indented bytes.Buffer
	if len(text) == 0 || text[0] != '{' && text[0] != '[' || jsonIndentation(text) > maxIndentation(value) ||
		json.Indent(&indented, text, "", "  ") != nil {
		return string(value)
	}
	return indented.String() + "\n"
}

// yamlText returns an object in kubectl's layout.
func yamlText(object map[string]any) (string, error) {
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	encoder.CompactSeqIndent()
	err := errors.Join(encoder.Encode(forYAML(object)), encoder.Close())
	return text.String(), err
}

func jsonText(object map[string]any) (string, error) {
	text, err := json.MarshalIndent(object, "", "  ")
	return string(text) + "\n", err
}

// forYAML returns a copy of a tree whose numbers are written as they were stored, and not as strings.
func forYAML(tree any) any {
	switch tree := tree.(type) {
	case map[string]any:
		object := maps.Clone(tree)
		for name, child := range object {
			object[name] = forYAML(child)
		}
		return object
	case []any:
		list := slices.Clone(tree)
		for i, child := range list {
			list[i] = forYAML(child)
		}
		return list
	case json.Number:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: string(tree)}
	}
	return tree
}
