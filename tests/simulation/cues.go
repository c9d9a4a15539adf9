package simulation

import (
	"bytes"
	"fmt"
	"reflect"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// cue is a kind of thing that a server does. Cues are derived from what the product logs, sends and
// stores, so a new message, row or log line becomes a target of faults without a change here.
type cue struct {
	source cueSource
	name   string
	// variant tells apart the cues of one name, such as the reasons of a rejection.
	variant int32
}

type cueSource string

const (
	logLine      cueSource = "log"
	sentMessage  cueSource = "sent"
	heardMessage cueSource = "heard"
	servedCall   cueSource = "call"
	rangeRaft    cueSource = "Raft"
	metaRaft     cueSource = "meta Raft"
	writtenRow   cueSource = "row"
	rareState    cueSource = "state"
)

func (c cue) String() string {
	if c.variant == 0 {
		return fmt.Sprintf("%s: %s", c.source, c.name)
	}
	return fmt.Sprintf("%s: %s/%d", c.source, c.name, c.variant)
}

// typeName returns the name of the type to which v points.
func typeName(v any) string {
	if v == nil {
		return "nothing"
	}
	return reflect.TypeOf(v).Elem().Name()
}

// said takes a message that a server sends to the sequencer.
func (a *aimer) said(n *simNode, m *placementpb.ToSequencer) {
	if a.active() {
		a.reached(n, cue{source: sentMessage, name: typeName(m.Body)}, 0)
	}
}

// heard takes a message that a server gets from a sequencer.
func (a *aimer) heard(n *simNode, m *placementpb.FromSequencer) {
	if !a.active() {
		return
	}
	c := cue{source: heardMessage, name: typeName(m.Body)}
	c.variant = int32(max(m.GetQuery().GetReason(), m.GetTxn().GetReason(), m.GetLease().GetReason()))
	switch decided, cut := m.GetDecided(), m.GetCut(); {
	case decided.GetSplit() != nil:
		c.name = "decided split"
	case decided.GetMerge() != nil:
		c.name = "decided merge"
	case len(cut.GetRemoved()) > 0:
		c.name = "cut that removes a range"
	case len(cut.GetDescriptors()) > 0:
		c.name = "cut with descriptors"
	case cut.GetPartial():
		c.name = "partial cut"
	}
	a.reached(n, c, max(m.GetDecided().GetRangeId(), m.GetGrant().GetRangeId(), m.GetRegistered().GetRangeId(), m.GetMergePoll().GetRangeId()))
}

// served takes a call that a member gets from another server.
func (a *aimer) served(n *simNode, request proto.Message) {
	if a.active() {
		a.reached(n, cue{source: servedCall, name: typeName(request)}, 0)
	}
}

// raftSent takes a Raft message that leaves a member.
func (a *aimer) raftSent(n *simNode, m groupMessage) {
	if !a.active() {
		return
	}
	c := cue{source: rangeRaft, name: raftpb.MessageType_name[int32(m.GetType())]}
	if m.group == durable.MetaGroupID {
		c.source = metaRaft
	}
	if m.GetReject() {
		c.variant = 1
	}
	a.reached(n, c, m.group)
}

// writing takes a row of a batch that a member is about to commit. The rows that every write has are no cues.
func (a *aimer) writing(n *simNode, op pebble.InternalKeyKind, key []byte) {
	if !a.active() || len(key) == 0 {
		return
	}
	c := cue{source: writtenRow, variant: int32(op)}
	group, kind, ofGroup := splitGroupKey(key)
	switch {
	case key[0] == durable.NodePrefix || key[0] == durable.MVCCMetaPrefix:
		c.name = leadingWord(key[1:])
	case !ofGroup || kind == durable.KindLog && op == pebble.InternalKeyKindSet || kind == durable.KindApplied:
		return
	case group == durable.MetaGroupID:
		c.name = "meta " + leadingWord(key[groupKindAt:min(len(key), groupKindAt+2)])
	default:
		c.name = "range " + string(rune(kind))
	}
	a.reached(n, c, group)
}

// leadingWord returns the lower-case letters with which the name of a row begins.
func leadingWord(name []byte) string {
	rest := bytes.TrimLeftFunc(name, func(r rune) bool { return 'a' <= r && r <= 'z' })
	return string(name[:len(name)-len(rest)])
}

// cueLog is the log of one life of a server, as a source of cues. It writes nothing.
type cueLog struct {
	n    *simNode
	life int
}

// Enabled implements zapcore.LevelEnabler.
func (l cueLog) Enabled(level zapcore.Level) bool { return level < zapcore.ErrorLevel && l.n.w.opt.Aim }

// With implements zapcore.Core.
func (l cueLog) With([]zapcore.Field) zapcore.Core { return l }

// Check implements zapcore.Core. It leaves out the engine, whose own goroutines log.
func (l cueLog) Check(e zapcore.Entry, c *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if e.LoggerName != "engine" && l.n.life == l.life && l.n.w.aimer.active() {
		l.n.w.aimer.reached(l.n, cue{source: logLine, name: e.Message}, 0)
	}
	return c
}

// Write implements zapcore.Core.
func (cueLog) Write(zapcore.Entry, []zapcore.Field) error { return nil }

// Sync implements zapcore.Core.
func (cueLog) Sync() error { return nil }
