package kube

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// These functions return encoded protobuf fields. A message is a concatenation of them.

func nested(n protowire.Number, fields ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), bytes.Join(fields, nil))
}

func text(n protowire.Number, s string) []byte { return nested(n, []byte(s)) }

func number(n protowire.Number, v int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, n, protowire.VarintType), uint64(v))
}

// texts returns string fields numbered from 1.
func texts(values ...string) (fields []byte) {
	for i, v := range values {
		fields = append(fields, text(protowire.Number(i+1), v)...)
	}
	return fields
}

// envelope wraps an object as kube-apiserver does for storage.
func envelope(apiVersion, kind string, fields ...[]byte) []byte {
	return slices.Concat([]byte("k8s\x00"), nested(1, texts(apiVersion, kind)), nested(2, fields...), text(3, ""), text(4, ""))
}
