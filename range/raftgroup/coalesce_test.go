package raftgroup

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

func TestMessagesThatLeaveTogetherAreJoined(t *testing.T) {
	app := func(to, index, commit uint64, sizes ...int) *raftpb.Message {
		m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), To: &to, Index: &index, Commit: &commit}
		for _, size := range sizes {
			m.Entries = append(m.Entries, &raftpb.Entry{Data: make([]byte, size)})
		}
		return m
	}
	ack := func(term, index uint64, reject bool) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: &term, Index: &index, Reject: &reject}
	}
	type messages = []*raftpb.Message
	const half = maxJoinedBytes / 2
	// Without want, nothing is joined.
	for name, tc := range map[string]struct{ sent, want messages }{
		"notices before appends": {messages{app(2, 5, 4), app(3, 5, 4), app(2, 5, 5, 1), app(3, 5, 5, 1)}, messages{app(2, 5, 5, 1), app(3, 5, 5, 1)}},
		"appends and a notice":   {messages{app(2, 5, 4, 1), app(2, 6, 4, 2, 3), app(2, 8, 5)}, messages{app(2, 5, 5, 1, 2, 3)}},
		"too many bytes":         {messages{app(2, 5, 4, half), app(2, 6, 4, half), app(2, 7, 4, 1)}, messages{app(2, 5, 4, half, half), app(2, 7, 4, 1)}},
		"acknowledgements":       {messages{ack(1, 4, false), ack(1, 6, false), ack(1, 3, false)}, messages{ack(1, 6, false), ack(1, 3, false)}},
		"a gap, and a repeat":    {sent: messages{app(2, 5, 4), app(2, 6, 4, 1), app(2, 6, 4, 1)}},
		"a rejection":            {sent: messages{ack(1, 4, false), ack(1, 5, true), ack(1, 6, false)}},
		"another term":           {sent: messages{ack(1, 4, false), ack(2, 5, false)}},
	} {
		if tc.want == nil {
			tc.want = slices.Clone(tc.sent)
		}
		if got := coalesce(tc.sent); !slices.EqualFunc(got, tc.want, func(a, b *raftpb.Message) bool { return proto.Equal(a, b) }) {
			t.Errorf("%s: got %.200v", name, got)
		}
	}
	first := app(2, 5, 4, 1, 2)
	log := first.Entries
	first.Entries = log[:1]
	if coalesce(messages{first, app(2, 6, 4, 3)}); len(log[1].Data) != 2 {
		t.Error("joining has written to an array that the message shared")
	}
}
