package remote

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/codec/fields"
	"github.com/hawser-kv/hawser/internal/process/invariants"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A query of one range and its answer, which most reads need, are decoded with one allocation each.
// All else is left to protobuf.

// decodeRequest decodes a message to the sequencer.
func decodeRequest(b []byte) (*placementpb.ToSequencer, error) {
	if m := decodeQuery(b); m != nil {
		verifyDecoded(b, m)
		return m, nil
	}
	m := &placementpb.ToSequencer{}
	return m, proto.Unmarshal(b, m)
}

// decodeAnswer decodes a message from the sequencer.
func decodeAnswer(b []byte) (*placementpb.FromSequencer, error) {
	if m := decodeQueryAnswer(b); m != nil {
		verifyDecoded(b, m)
		return m, nil
	}
	m := &placementpb.FromSequencer{}
	return m, proto.Unmarshal(b, m)
}

func verifyDecoded(b []byte, m proto.Message) {
	if invariants.Enabled {
		want := m.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(b, want); err != nil || !proto.Equal(m, want) {
			invariants.Failf("encoding: %T is %v, and protobuf decodes %v: %v", m, m, want, err)
		}
	}
}

// cursor takes fields in the order in which protobuf writes them. A field that is not asked for, or
// is out of order, remains.
type cursor []byte

func (c *cursor) take(want uint64) (number uint64, content []byte) {
	rest := []byte(*c)
	tag, number, content := fields.Next(&rest)
	if tag != want {
		return 0, nil
	}
	*c = rest
	return number, content
}

func (c *cursor) number(field uint64) uint64 {
	n, _ := c.take(field<<3 | fields.Varint)
	return n
}

func (c *cursor) nested(field uint64) cursor {
	_, content := c.take(field<<3 | fields.Bytes)
	return content
}

// decodeQuery returns nil unless the message is a query of one range.
func decodeQuery(c cursor) *placementpb.ToSequencer {
	cluster, node, session, probe, body := c.number(1), c.number(2), c.number(3), c.number(14), c.nested(7)
	id, named, permit := body.number(1), body.nested(2), body.number(3)
	rangeID, epoch := named.number(1), named.number(2)
	if rangeID == 0 || len(c)+len(body)+len(named) > 0 {
		return nil
	}
	m := new(struct {
		placementpb.ToSequencer
		body   placementpb.ToSequencer_Query
		query  placementpb.Query
		ranges [1]*placementpb.RangeEpoch
		named  placementpb.RangeEpoch
	})
	m.ClusterId, m.NodeId, m.Session, m.Probe = cluster, node, session, probe
	m.query.Id, m.query.Permit, m.named.RangeId, m.named.Epoch = id, permit, rangeID, epoch
	m.Body, m.body.Query, m.query.Ranges, m.ranges[0] = &m.body, &m.query, m.ranges[:], &m.named
	return &m.ToSequencer
}

// decodeQueryAnswer returns nil unless the message answers a query of one range, and needs no witnesses.
func decodeQueryAnswer(c cursor) *placementpb.FromSequencer {
	cluster, epoch, session, checkTerm, body := c.number(1), c.number(2), c.number(3), c.number(60), c.nested(7)
	id, revision, compacted, marks := body.number(1), body.number(4), body.number(5), body.nested(6)
	mark, n := protowire.ConsumeVarint(marks)
	if n != len(marks) || len(c)+len(body) > 0 {
		return nil
	}
	m := new(struct {
		placementpb.FromSequencer
		body   placementpb.FromSequencer_Query
		answer placementpb.QueryAnswer
		marks  [1]int64
	})
	m.ClusterId, m.Epoch, m.Session, m.CheckTerm = cluster, epoch, session, checkTerm != 0
	m.answer.Id, m.answer.Revision, m.answer.Compacted, m.marks[0] = id, int64(revision), int64(compacted), int64(mark)
	m.Body, m.body.Query, m.answer.Marks = &m.body, &m.answer, m.marks[:]
	return &m.FromSequencer
}
