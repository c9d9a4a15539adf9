package kube

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// This file has the parts that objects of all kinds share.

func (b *builder) metadata(name, namespace string) []byte {
	return slices.Concat(text(1, name), text(3, namespace), text(4, ""), text(5, b.uid()), text(6, ""), number(7, 1), b.timestamp(8))
}

func (b *builder) address() string {
	return "fd00:10::" + b.random(hexDigits, 4) + ":" + b.unique(hexDigits, 4)
}

// labels returns a map of labels or annotations, and its managed fields.
func (b *builder) labels(n protowire.Number, name string, count int, value func() string) (fields []byte, managed string) {
	var keys []string
	for range count {
		key := []string{"app.kubernetes.io/", b.words(1, "") + ".example/"}[b.IntN(2)] + b.words(1+b.IntN(2), "-")
		fields, keys = append(fields, nested(n, texts(key, value()))...), append(keys, key)
	}
	return fields, object("f:"+name, leaves(keys...))
}

// conditions returns the conditions of a status, and their managed fields.
func (b *builder) conditions(n protowire.Number, types ...string) (fields []byte, managed string) {
	var items []string
	for _, t := range types {
		fields = append(fields, nested(n, texts(t, "True", ""), b.timestamp(4), text(5, ""), text(6, ""))...)
		items = append(items, item("type", t, leaves("lastProbeTime", "lastTransitionTime", "status", "type")))
	}
	return fields, object("f:conditions", items...)
}

// managedFields returns a manager's entry. Its set of fields is JSON, even within protobuf; object,
// item and leaves return members of it.
func managedFields(manager string, timestamp []byte, members ...string) []byte {
	return nested(17, texts(manager, "Update", "v1"), timestamp, text(6, "FieldsV1"), nested(7, text(1, "{"+strings.Join(members, ",")+"}")))
}

func object(name string, members ...string) string {
	return `"` + name + `":{` + strings.Join(append([]string{`".":{}`}, members...), ",") + "}"
}

func item(key, value string, members ...string) string {
	return object(`k:{\"`+key+`\":\"`+value+`\"}`, members...)
}

func leaves(names ...string) string { return `"f:` + strings.Join(names, `":{},"f:`) + `":{}` }
