// Package kubeobject decodes the objects that Kubernetes stores into the fields that its API shows, with a table that
// `make kube-schema` generates. The files text*.go show values and their differences to people: objects as YAML, JSON
// indented, and others as they are. The files revert*.go take a live object back as far as the API would let a user.
// Screen decides which objects can come back, and the files check*.go find what those refer to and an undo does not
// bring back.
//
// It never imports Kubernetes' modules, drops a field that it does not know, or writes a key. It shows no Secret's
// data unasked and no change as none, and does not hold all Services in memory.
package kubeobject

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/proto/fields"
)

// maxDepth bounds the nesting of messages, some of which can contain themselves.
const maxDepth = 64

var errMalformed = errors.New("malformed protobuf")

// Decode returns the fields of a value that kube.Recognize has taken for o, which must not be encrypted. They are what
// encoding/json makes of the API's JSON, with numbers as json.Number. A field of protobuf that this release does not
// know has a name like "(field 7)", and a list of its values.
func Decode(value []byte, o kube.Object) (map[string]any, error) {
	body, isProtobuf := kube.Body(value)
	if !isProtobuf {
		var object map[string]any
		err := decodeJSON(body, &object)
		return object, err
	}
	object, err := decodeMessage(body, messageOf(o), 0)
	if err != nil {
		return nil, err
	}
	object["apiVersion"], object["kind"] = o.APIVersion, o.Kind
	return object, nil
}

// messageOf returns the name of an object's message in the schema.
func messageOf(o kube.Object) string {
	return cmp.Or(loadSchema().kinds[o.APIVersion+","+o.Kind], "unknown")
}

func decodeJSON(text []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(into)
}

// wireValue is one field of a message. Kubernetes uses only two wire types.
type wireValue struct {
	isNumber bool
	number   int64
	content  []byte
}

// eachField visits the fields of a message until visit fails.
func eachField(data []byte, visit func(protowire.Number, wireValue) error) error {
	for len(data) > 0 {
		tag, number, content := fields.NextField(&data)
		id, wireType := protowire.DecodeTag(tag)
		if !id.IsValid() || wireType != protowire.VarintType && wireType != protowire.BytesType {
			return errMalformed
		}
		if err := visit(id, wireValue{wireType == protowire.VarintType, int64(number), content}); err != nil {
			return err
		}
	}
	return nil
}

// firstFields returns the fields up to number 3 of a small message, by their numbers.
func firstFields(data []byte) (first [4]wireValue, err error) {
	err = eachField(data, func(id protowire.Number, v wireValue) error {
		if int(id) < len(first) {
			first[id] = v
		}
		return nil
	})
	return first, err
}

func decodeMessage(data []byte, name string, depth int) (map[string]any, error) {
	if depth > maxDepth {
		return nil, errMalformed
	}
	known, object := loadSchema().messages[name], map[string]any{}
	return object, eachField(data, func(id protowire.Number, v wireValue) error {
		f, ok := known[id]
		if !ok {
			f = field{name: fmt.Sprintf("(field %d)", id), typeName: "[]unknown"}
			if v.number == 0 && len(v.content) == 0 {
				return nil // Kubernetes writes most fields even if they are not set.
			}
		}
		return f.addTo(object, v, depth)
	})
}

// addTo decodes one occurrence of a field into its object.
func (f field) addTo(object map[string]any, v wireValue, depth int) error {
	if element, isList := strings.CutPrefix(f.typeName, "[]"); isList {
		item, err := decodeValue(v, element, depth)
		list, _ := object[f.name].([]any)
		object[f.name] = append(list, item)
		return err
	}
	if element, isMap := strings.CutPrefix(f.typeName, "{}"); isMap {
		entry, err := firstFields(v.content)
		if err != nil {
			return err
		}
		entries, ok := object[f.name].(map[string]any)
		if !ok {
			entries = map[string]any{}
			object[f.name] = entries
		}
		entries[string(entry[1].content)], err = decodeValue(entry[2], element, depth)
		return err
	}
	if f.omitZero && v.number == 0 && len(v.content) == 0 {
		return nil
	}
	value, err := decodeValue(v, f.typeName, depth)
	if inline, ok := value.(map[string]any); ok && f.name == "" {
		maps.Copy(object, inline)
	} else {
		object[f.name] = value
	}
	return err
}

func decodeValue(v wireValue, typeName string, depth int) (any, error) {
	if typeName == "unknown" {
		typeName = v.guessType()
	}
	if v.isNumber != (typeName == "int" || typeName == "bool") && (v.number != 0 || len(v.content) > 0) {
		return nil, errMalformed
	}
	switch typeName {
	case "int":
		return v.integer(), nil
	case "bool":
		return v.number != 0, nil
	case "string":
		return string(v.content), nil
	case "bytes":
		return base64.StdEncoding.EncodeToString(v.content), nil
	case "strings":
		list := []any{}
		err := eachField(v.content, func(_ protowire.Number, item wireValue) error {
			list = append(list, string(item.content))
			return nil
		})
		return list, err
	case "time", "microtime", "duration", "quantity", "intorstring", "json":
		return decodeOwnForm(v.content, typeName)
	}
	return decodeMessage(v.content, typeName, depth+1)
}

func (v wireValue) integer() json.Number { return json.Number(strconv.FormatInt(v.number, 10)) }

// guessType returns a type that shows all of a field that the schema lacks.
func (v wireValue) guessType() string {
	switch {
	case v.isNumber:
		return "int"
	case utf8.Valid(v.content):
		return "string"
	}
	return "bytes"
}

// decodeOwnForm decodes a message whose JSON is not that of its fields.
func decodeOwnForm(data []byte, typeName string) (any, error) {
	f, err := firstFields(data)
	if err != nil || len(data) == 0 {
		return nil, err
	}
	switch typeName {
	case "time":
		return time.Unix(f[1].number, 0).UTC().Format(time.RFC3339), nil
	case "microtime":
		return time.Unix(f[1].number, f[2].number).UTC().Format("2006-01-02T15:04:05.000000Z07:00"), nil
	case "duration":
		return time.Duration(f[1].number).String(), nil
	case "intorstring":
		if f[1].number == 0 {
			return f[2].integer(), nil
		}
		return string(f[3].content), nil
	case "json":
		var tree any
		if json.Valid(f[1].content) && decodeJSON(f[1].content, &tree) == nil {
			return tree, nil
		}
		return decodeValue(f[1], "unknown", 0)
	}
	return string(f[1].content), nil
}
