package tenancy

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// Backups and standbys copy leases through etcd's API, as root. There the record is in a field that etcd does
// not define: of a LeaseTimeToLiveResponse, and of a LeaseGrantRequest.
const recordField protowire.Number = 7004

// WithLeaseOwner adds a record to a message, unless it is 0.
func WithLeaseOwner[M proto.Message](m M, tenant uint64) M {
	if tenant != 0 {
		m.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, recordField, protowire.VarintType), tenant))
	}
	return m
}

// LeaseIn returns the record in a message, or 0.
func LeaseIn(m proto.Message) uint64 { return importmark.UnknownNumber(m, recordField) }
