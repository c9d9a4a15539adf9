package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// object is a JSON object whose members keep their order. Commands make theirs of the server's answers, and name
// each field that they show, so that an addition to the admin API does not change their output.
type object []member

type member struct {
	name  string
	value any
}

// with adds a member, whose value is encoded by encoding/json.
func (o object) with(name string, value any) object { return append(o, member{name, value}) }

// withNonZero is with for a member that is left out while it is zero.
func (o object) withNonZero(name string, value any) object {
	if reflect.ValueOf(value).IsZero() {
		return o
	}
	return o.with(name, value)
}

// fields returns some fields of a message, which may be nil. Each is given as [NAME=]FIELD[,OPTION], and must hold no
// message or enum. One that is not set is zero or an empty list, unless its option is "null" or "omitempty".
func fields(from proto.Message, specs ...string) (o object) {
	m := from.ProtoReflect()
	for _, spec := range specs {
		spec, option, _ := strings.Cut(spec, ",")
		name, source, _ := strings.Cut(spec, "=")
		switch field := m.Descriptor().Fields().ByTextName(cmp.Or(source, name)); {
		case m.Has(field) || option == "":
			o = o.with(name, plainValue(m.Get(field)))
		case option == "null":
			o = o.with(name, nil)
		}
	}
	return o
}

// and adds the fields of a message.
func (o object) and(from proto.Message, specs ...string) object {
	return append(o, fields(from, specs...)...)
}

// plainValue returns a field's value for encoding/json. Unlike protojson, that writes large integers as numbers.
func plainValue(v protoreflect.Value) any {
	switch v := v.Interface().(type) {
	case []byte:
		return notNil(v)
	case protoreflect.List:
		items := make([]any, v.Len())
		for i := range items {
			items[i] = v.Get(i).Interface()
		}
		return items
	}
	return v.Interface()
}

// MarshalJSON implements json.Marshaler.
func (o object) MarshalJSON() ([]byte, error) {
	members := make([]string, len(o))
	for i, m := range o {
		value, err := json.Marshal(m.value)
		if err != nil {
			return nil, err
		}
		members[i] = fmt.Sprintf("%q:%s", m.name, value)
	}
	return []byte("{" + strings.Join(members, ",") + "}"), nil
}

// nullUnless returns a value if it is known, and otherwise what JSON writes as null.
func nullUnless(known bool, value any) any {
	if !known {
		return nil
	}
	return value
}

// each converts the items of a list, such as into objects or rows. The result is not nil.
func each[From, To any](items []From, convert func(From) To) []To {
	converted := make([]To, len(items))
	for i, item := range items {
		converted[i] = convert(item)
	}
	return converted
}
