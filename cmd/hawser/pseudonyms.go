package main

import (
	"regexp"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// pseudonyms replaces keys, and the names of users and tenants, in the files of a debug bundle. Equal
// names get equal pseudonyms, so that the files can still be compared. Pseudonyms are serial numbers,
// because a hash would confirm a guess.
type pseudonyms map[string]string

// name returns the pseudonym of a name, or of one level of a key.
func (p pseudonyms) name(name string) string {
	if name != "" && p[name] == "" {
		p[name] = "x" + strconv.Itoa(len(p)+1)
	}
	return p[name]
}

// key replaces each level of a key, and keeps its slashes.
func (p pseudonyms) key(key string) string {
	levels := strings.Split(key, "/")
	for i, level := range levels {
		levels[i] = p.name(level)
	}
	return strings.Join(levels, "/")
}

var (
	// quotedText is how messages show keys and users. A long message may end within the quotes.
	quotedText = regexp.MustCompile(`"(?s:[^"\\]|\\.?)*"?`)
	// storedRow is how reports of corruption show keys. IDs have at most 16 digits.
	storedRow = regexp.MustCompile(`\b[0-9a-f]{17,}\b|\b(?:row|key) [0-9a-f]{4,}\b`)
	// tenantInText is how messages and the commands that they advise name a tenant.
	tenantInText = regexp.MustCompile(`(hawser tenant \S+ |\b[Tt]enant )([A-Za-z0-9](?:[\w.-]*[\w-])?)`)
)

// text replaces the keys and names in a message for people.
func (p pseudonyms) text(text string) string {
	text = quotedText.ReplaceAllStringFunc(text, func(quoted string) string {
		key, err := strconv.Unquote(quoted)
		if err != nil {
			key = quoted
		}
		return strconv.Quote(p.key(key))
	})
	text = storedRow.ReplaceAllStringFunc(text, p.name)
	return tenantInText.ReplaceAllStringFunc(text, func(phrase string) string {
		parts := tenantInText.FindStringSubmatch(phrase)
		return parts[1] + p.name(parts[2])
	})
}

// message replaces the keys and names in an answer of the admin service. Every field of bytes counts as
// a key and every other string as text, so that a new field is covered too. Fields of a later release,
// which this one cannot name, do not appear in JSON.
func (p pseudonyms) message(m protoreflect.Message) error {
	return protorange.Range(m, func(path protopath.Values) error {
		last := path.Index(-1)
		switch last.Value.Interface().(type) {
		case string, []byte:
		default:
			return nil
		}
		parent := path.Index(-2)
		switch step := last.Step; step.Kind() {
		case protopath.FieldAccessStep:
			parent.Value.Message().Set(step.FieldDescriptor(), p.value(step.FieldDescriptor(), last.Value))
		case protopath.ListIndexStep:
			parent.Value.List().Set(step.ListIndex(), p.value(parent.Step.FieldDescriptor(), last.Value))
		case protopath.MapIndexStep:
			parent.Value.Map().Set(step.MapIndex(), p.value(parent.Step.FieldDescriptor(), last.Value))
		}
		return nil
	})
}

// value returns the replacement of a field's string or bytes.
func (p pseudonyms) value(field protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
	if key, ok := v.Interface().([]byte); ok {
		return protoreflect.ValueOfBytes([]byte(p.key(string(key))))
	}
	name := string(field.Name())
	if name == "user" || name == "tenant" || strings.HasSuffix(name, "users") || name == "name" && field.Parent().Name() == "Tenant" {
		return protoreflect.ValueOfString(p.name(v.String()))
	}
	return protoreflect.ValueOfString(p.text(v.String()))
}
