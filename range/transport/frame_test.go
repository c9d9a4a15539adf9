package transport

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/fields"
)

func ptr[T any](v T) *T { return &v }

// samples are a message of each kind, with all that it may carry.
func samples() []*raftpb.Message {
	ids := func(m *raftpb.Message) *raftpb.Message {
		m.From, m.To, m.Term = ptr(uint64(1)), ptr(uint64(2)), ptr(uint64(1<<40))
		return m
	}
	entry := func(index, term uint64, typ raftpb.EntryType, data string) *raftpb.Entry {
		e := &raftpb.Entry{Index: &index, Term: &term, Type: &typ}
		if data != "" {
			e.Data = []byte(data)
		}
		return e
	}
	return []*raftpb.Message{
		ids(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Commit: ptr(uint64(77)), Context: []byte("read 1")}),
		ids(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), Context: []byte("read 1")}),
		ids(&raftpb.Message{Type: raftpb.MsgApp.Enum(), Index: ptr(uint64(9)), LogTerm: ptr(uint64(3)), Commit: ptr(uint64(8)), Entries: []*raftpb.Entry{
			entry(10, 3, raftpb.EntryNormal, "a"), entry(11, 4, raftpb.EntryNormal, ""), entry(12, 4, raftpb.EntryConfChangeV2, "c")}}),
		ids(&raftpb.Message{Type: raftpb.MsgApp.Enum(), Index: ptr(uint64(9)), LogTerm: ptr(uint64(3))}),
		ids(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Index: ptr(uint64(9)), Reject: ptr(true), RejectHint: ptr(uint64(4)), LogTerm: ptr(uint64(2))}),
		ids(&raftpb.Message{Type: raftpb.MsgVote.Enum(), Index: ptr(uint64(9)), LogTerm: ptr(uint64(3)), Context: []byte("CampaignTransfer")}),
		ids(&raftpb.Message{Type: raftpb.MsgVoteResp.Enum()}),
		ids(&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum()}),
	}
}

func frameWith(e envelope, msgs ...*raftpb.Message) []byte {
	b := beginFrame(nil, e)
	for i, m := range msgs {
		b = appendMessage(b, uint64(i), m)
	}
	return sealFrame(b)
}

func TestFrameCarriesMessages(t *testing.T) {
	want := samples()
	from := envelope{5, 1 << 60, 3}
	e, rest, err := openFrame(frameWith(from, want...))
	if err != nil || e != from {
		t.Fatalf("%v, %v", e, err)
	}
	d := &decoder{fields.Reader{Rest: rest}}
	for i, w := range want {
		group, m, ok, err := d.next()
		if err != nil || !ok || group != uint64(i) || !proto.Equal(m, w) {
			t.Errorf("message %d of group %d: %v, %v, want %v", i, group, m, err, w)
		}
		if sizeOf(w) < len(appendMessage(nil, 1<<60, w))-40 {
			t.Errorf("the size of %v is taken for %d", w, sizeOf(w))
		}
	}
	if _, _, ok, err := d.next(); ok || err != nil {
		t.Errorf("more than was sent, %v", err)
	}
}

// Ten thousand heartbeats, each with its group's commit index and the context of a
// ReadIndex, take some 30 bytes each.
func TestHeartbeatsAreSmall(t *testing.T) {
	b := beginFrame(nil, envelope{1, 2, 3})
	for group := range uint64(10_000) {
		b = appendMessage(b, group, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: ptr(uint64(1)), To: ptr(uint64(2)),
			Term: ptr(uint64(7)), Commit: ptr(uint64(1_000_000)), Context: []byte("16 bytes of read")})
	}
	if len(b) > 300_000 {
		t.Errorf("%d bytes", len(b))
	}
}

func TestDamagedFrameIsRefused(t *testing.T) {
	whole := frameWith(envelope{1, 2, 3}, samples()...)
	for i := range whole {
		b := bytes.Clone(whole)
		b[i] ^= 0x40
		if _, _, err := openFrame(b); err == nil {
			t.Errorf("byte %d", i)
		}
		if _, _, err := openFrame(whole[:i]); err == nil {
			t.Errorf("%d bytes of %d", i, len(whole))
		}
	}
	newer := bytes.Clone(whole)
	newer[0] = frameVersion + 1
	if _, _, err := openFrame(newer); !errors.Is(err, errNewerVersion) {
		t.Errorf("a newer protocol: %v", err)
	}
}

// A frame whose checksum is right may still lie.
func TestLengthsAreNotBelieved(t *testing.T) {
	for _, body := range [][]byte{
		{1, byte(raftpb.MsgApp), 0x80, 0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01}, // entries
		{1, byte(raftpb.MsgHeartbeat), 0x80, 0x04, 0xff, 0xff, 0xff, 0xff, 0x0f},                         // context
		{1, byte(raftpb.MsgHeartbeat), 0x81, 0x80, 0x00, 1},                                              // another encoding
		{1, byte(raftpb.MsgHeartbeat), 0x80, 0x10, 1},                                                    // unknown field
		{1, byte(raftpb.MsgHeartbeat), 0x01, 0x00},                                                       // a number that is 0
		{1, byte(raftpb.MsgHeartbeat)},
		{0xff},
	} {
		d := &decoder{fields.Reader{Rest: body}}
		if _, m, ok, err := d.next(); ok || !errors.Is(err, errFrame) {
			t.Errorf("%x: %v, %v", body, m, err)
		}
	}
}

// What a decoder takes, an encoder writes the same.
func FuzzFrame(f *testing.F) {
	f.Add(frameWith(envelope{1, 2, 3}, samples()...))
	f.Add(frameWith(envelope{}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) >= frameHeader { // a right checksum, so that more is looked at
			b = sealFrame(bytes.Clone(b))
		}
		e, rest, err := openFrame(b)
		if err != nil {
			return
		}
		again := beginFrame(nil, e)
		for d := (&decoder{fields.Reader{Rest: rest}}); ; {
			group, m, ok, err := d.next()
			if err != nil {
				return
			}
			if !ok {
				break
			}
			again = appendMessage(again, group, m)
		}
		if !bytes.Equal(sealFrame(again), b) {
			t.Errorf("%x, again %x", b, again)
		}
	})
}

func BenchmarkHeartbeatFrame(b *testing.B) {
	hb := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: ptr(uint64(1)), To: ptr(uint64(2)), Term: ptr(uint64(7)), Commit: ptr(uint64(1_000_000))}
	for _, groups := range []int{1000} {
		b.Run(fmt.Sprint("encode/", groups), func(b *testing.B) {
			var buf []byte
			for b.Loop() {
				buf = beginFrame(buf[:0], envelope{1, 2, 3})
				for g := range groups {
					buf = appendMessage(buf, uint64(g), hb)
				}
				buf = sealFrame(buf)
			}
		})
		b.Run(fmt.Sprint("decode/", groups), func(b *testing.B) {
			buf := beginFrame(nil, envelope{1, 2, 3})
			for g := range groups {
				buf = appendMessage(buf, uint64(g), hb)
			}
			buf = sealFrame(buf)
			b.ReportAllocs()
			for b.Loop() {
				_, rest, _ := openFrame(buf)
				for d := (&decoder{fields.Reader{Rest: rest}}); ; {
					if _, _, ok, _ := d.next(); !ok {
						break
					}
				}
			}
		})
	}
}
