package leaseid

import (
	"encoding/binary"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/proto/fields"
)

// Stored ids have another order than those that a tenant sees. So a compare by order takes the mapping to the
// node that evaluates it, in a field that etcd does not define.
const mappingField protowire.Number = 7003

// Annotate makes a compare apply to the ids that the tenant sees. The mapping must have a secret.
func (m Mapping) Annotate(c *pb.Compare) {
	encoded := append(binary.BigEndian.AppendUint64(nil, uint64(m.Base)), m.Secret...)
	c.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, mappingField, protowire.BytesType), encoded))
}

// ComparedLease returns the id that a compare takes for a key's stored one.
func ComparedLease(c *pb.Compare, stored int64) int64 {
	encoded := fields.FindField(c.ProtoReflect().GetUnknown(), uint64(mappingField))
	if len(encoded) != 8+SecretBytes {
		return stored
	}
	return Mapping{Base: int64(binary.BigEndian.Uint64(encoded)), Secret: encoded[8:]}.Seen(stored)
}
