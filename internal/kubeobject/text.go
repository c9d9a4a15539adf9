package kubeobject

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"strings"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/hawser-kv/hawser/internal/kube"
)

// The texts of this file can have any bytes, so the caller escapes them for a terminal.

// ValueText returns a value as readable text. It leaves out an object's managedFields, and the data of a Secret unless
// showSecrets is set.
func ValueText(value []byte, showSecrets bool) string {
	v := newView(value)
	if !showSecrets {
		v.hideSecrets(nil)
	}
	return v.String()
}

// DiffValues returns the hunks of a unified diff between the texts of two values. An absent value is nil. Hidden entries of a
// Secret show whether they changed. If the values differ but their texts do not, the result is a line that says so.
func DiffValues(before, after []byte, showSecrets bool) string {
	if bytes.Equal(before, after) {
		return ""
	}
	older, newer := newView(before), newView(after)
	if !showSecrets {
		newer.hideSecrets(older.secrets())
		older.hideSecrets(nil)
	}
	switch changes := hunks(older.String(), newer.String()); {
	case changes != "":
		return changes
	case newer.isOpaque:
		return "(the value changed) " + newer.text
	case !reflect.DeepEqual(older.managedFields, newer.managedFields):
		return "(only metadata.managedFields changed)\n"
	}
	return "(only white space or the encoding changed)\n"
}

func hunks(before, after string) string {
	lines := strings.SplitAfter(string(diff.Diff("", []byte(before), "", []byte(after))), "\n")
	// Most values have no final newline, which is worth a remark only if it comes or goes.
	hasNewline := strings.HasSuffix(before, "\n") || strings.HasSuffix(after, "\n")
	var text strings.Builder
	for _, line := range lines[min(3, len(lines)):] { // after the names of the files
		if hasNewline || !strings.HasPrefix(line, `\`) {
			text.WriteString(line)
		}
	}
	return text.String()
}

// view is a value on its way to text.
type view struct {
	// object has the fields of one of Kubernetes' objects, except for its managedFields. Other values have text.
	object        map[string]any
	managedFields any
	format        func(map[string]any) (string, error)

	text string
	// isOpaque says that text only describes the value.
	isOpaque bool
}

func newView(value []byte) view {
	o, isObject := kube.Recognize(value)
	if !isObject {
		return view{text: indentJSON(value)}
	}
	if o.Encrypted {
		provider := cmp.Or(kube.Provider(value), "an unknown provider")
		return view{text: fmt.Sprintf("(encrypted by Kubernetes with %s, %d bytes)\n", provider, len(value)), isOpaque: true}
	}
	object, err := Decode(value, o)
	var size treeSize
	if size.add(object, 0); err == nil && size.indentation > maxIndentation(value) {
		err = errTooDeep
	}
	if err != nil {
		return view{text: fmt.Sprintf("(%s %s of %d bytes that cannot be shown: %v)\n", o.APIVersion, o.Kind, len(value), err), isOpaque: true}
	}
	metadata, _ := object["metadata"].(map[string]any)
	v := view{object: object, managedFields: metadata["managedFields"], format: yamlText}
	if size.nodes > maxYAMLNodes {
		v.format = jsonText
	}
	delete(metadata, "managedFields")
	return v
}

func (v view) String() string {
	if v.object == nil {
		return v.text
	}
	text, err := v.format(v.object)
	if err != nil {
		return fmt.Sprintf("(an object that cannot be shown: %v)\n", err)
	}
	return text
}
