package kubeobject

import (
	_ "embed"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
)

// schemaText has the names and types of the fields of Kubernetes' built-in kinds. It stands in for k8s.io/api, whose
// version this module would otherwise force on every program that embeds Hawser. tests/ecosystem/kube/schema writes it.
//
// A line is either "APIVERSION,KIND MESSAGE", or a message's name and its fields as NUMBER:NAME:TYPE. A name that ends
// in "?" is left out if its value is zero. A field without a name has its fields inline. A type is a message's name,
// one of the words in decodeValue, or a type after "[]" for a list or "{}" for a map.
//
//go:embed schema.txt
var schemaText string

// metadataOnly is the message of a kind that the schema lacks.
const metadataOnly = "unknown 1:metadata:meta/v1.ObjectMeta"

type field struct {
	name, typeName string
	omitZero       bool
}

type message map[protowire.Number]field

type schema struct {
	kinds    map[string]string
	messages map[string]message
}

// loadSchema parses the table at its first use, which a server never reaches.
var loadSchema = sync.OnceValue(func() schema {
	s := schema{kinds: map[string]string{}, messages: map[string]message{}}
	_, table, _ := strings.Cut(schemaText, "\n") // after the comment
	for line := range strings.Lines(table + metadataOnly) {
		words := strings.Fields(line)
		if strings.Contains(words[0], ",") {
			s.kinds[words[0]] = words[1]
			continue
		}
		m := message{}
		for _, word := range words[1:] {
			parts := strings.Split(word, ":")
			number, _ := strconv.Atoi(parts[0]) // The table is generated.
			name, omitZero := strings.CutSuffix(parts[1], "?")
			m[protowire.Number(number)] = field{name: name, typeName: parts[2], omitZero: omitZero}
		}
		s.messages[words[0]] = m
	}
	return s
})
