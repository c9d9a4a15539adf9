package gateway

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"io"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// longListBytes is the size from which a list of a lease call is not marshalled at once.
const longListBytes = 256 << 10

// longList is the last field of a response. Its JSON is written item by item, so it needs no memory
// beyond the message, which etcd's clients get whole at any size.
type longList struct {
	field string
	items int
	// appendItem appends the JSON of an item.
	appendItem func(dst []byte, i int) []byte
}

// detachLongList takes a long list out of a response, or returns nil.
func detachLongList(m proto.Message) *longList {
	switch m := m.(type) {
	case *pb.LeaseTimeToLiveResponse:
		if keys := m.Keys; proto.Size(m) >= longListBytes {
			m.Keys = nil
			return &longList{"keys", len(keys), func(dst []byte, i int) []byte {
				dst = append(dst, '"')
				dst = base64.StdEncoding.AppendEncode(dst, keys[i])
				return append(dst, '"')
			}}
		}
	case *pb.LeaseLeasesResponse:
		if leases := m.Leases; proto.Size(m) >= longListBytes {
			m.Leases = nil
			return &longList{"leases", len(leases), func(dst []byte, i int) []byte {
				dst = append(dst, `{"ID":"`...)
				dst = strconv.AppendInt(dst, leases[i].ID, 10)
				return append(dst, `"}`...)
			}}
		}
	}
	return nil
}

// writeAfter writes the JSON of the rest of the response, which has a header, with the list at its end.
func (l *longList) writeAfter(w io.Writer, rest []byte) error {
	end := bytes.LastIndexByte(rest, '}')
	out := bufio.NewWriterSize(w, bufferBytes)
	text := append(bytes.Clone(rest[:end]), `,"`+l.field+`":[`...)
	for i := range l.items {
		if i > 0 {
			text = append(text, ',')
		}
		text = l.appendItem(text, i)
		if _, err := out.Write(text); err != nil {
			return err
		}
		text = text[:0]
	}
	text = append(text, ']')
	text = append(text, rest[end:]...)
	if _, err := out.Write(text); err != nil {
		return err
	}
	return out.Flush()
}
