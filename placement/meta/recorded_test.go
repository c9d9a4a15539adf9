package meta

import (
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// recordedCommands have every command, and every kind of row, in format 1.
func recordedCommands() []*placementpb.MetaCommand {
	split := split(9, desc(1, 2, "", "c"), desc(3, 2, "c", "h"))
	return []*placementpb.MetaCommand{
		bootstrap("h"), raise(50), activate(1, 2), transaction(9, 1, 2), split, reported(1, 4), reported(2, 4),
		deactivate(2, 20), compact(0), handOver(30), activate(2, 3), transaction(21, 2), compact(15),
	}
}

// recordedAuth have every change of authentication, and every kind of its rows.
func recordedAuth() []*placementpb.MetaCommand {
	cmds := []*placementpb.MetaCommand{bootstrap()}
	for _, line := range []string{
		"add-user root eA==", "grant-role root root", "enable", "add-user u no-password", "add-role r", "grant r readwrite a c",
		"grant r write b", "grant-role u r", "set-password root eQ==", "revoke r b", "revoke-role u r", "grant-role u r",
		"add-user w eA==", "delete-user w", "add-role s", "grant s read k", "delete-role s", "disable",
	} {
		cmds = append(cmds, authCommand(line))
	}
	return cmds
}

// recordedAlarms have both changes of an alarm, and its row.
func recordedAlarms() []*placementpb.MetaCommand {
	return []*placementpb.MetaCommand{
		bootstrap(), alarmCommand(1, 0xabc, false), alarmCommand(2, 5, false), alarmCommand(1, 0xabc, true), alarmCommand(-3, 0, false),
	}
}

// recordedNodes have nodes that a cluster begins with, and what they say of themselves.
func recordedNodes() []*placementpb.MetaCommand {
	again := register(2, "other", "b")
	again.GetRegisterNode().ClientUrls = append(again.GetRegisterNode().ClientUrls, "unix:s")
	return []*placementpb.MetaCommand{
		withNodes(bootstrap(), member(2, "b"), member(0xabc, "c")), register(2, "b", "b"), again,
	}
}

// recordedLeases have every command about leases, and every kind of their rows.
func recordedLeases() []*placementpb.MetaCommand {
	lease := func(id, ttl int64) *placementpb.MetaLease { return &placementpb.MetaLease{Lease: id, Ttl: ttl} }
	pair := func(id int64, on, epoch uint64) *placementpb.MetaLeasePair {
		return &placementpb.MetaLeasePair{Lease: id, RangeId: on, Epoch: epoch}
	}
	leased, revoked := transaction(10, 2), transaction(11, 2)
	leased.GetTransaction().Participants[0].Leases = []int64{-8}
	revoked.GetTransaction().Revokes = []int64{9}
	return []*placementpb.MetaCommand{
		bootstrap("h"), raise(50), activate(1, 2),
		{Command: &placementpb.MetaCommand_GrantLeases{GrantLeases: &placementpb.GrantLeases{Leases: []*placementpb.MetaLease{lease(7, 60), lease(-8, 9_000_000_000), lease(9, 2)}}}},
		{Command: &placementpb.MetaCommand_RecordLeases{RecordLeases: &placementpb.RecordLeases{Pairs: []*placementpb.MetaLeasePair{pair(7, 1, 1), pair(9, 1, 1)}}}},
		{Command: &placementpb.MetaCommand_CheckpointLeases{CheckpointLeases: &placementpb.CheckpointLeases{Leases: []*placementpb.LeaseCheckpoint{{Lease: -8, Remaining: 4000}}}}},
		split(9, desc(1, 2, "", "c"), desc(3, 2, "c", "h")), leased, revoked,
	}
}

// recordedTogether have the end of several leases at once: two with keys, one without.
func recordedTogether() []*placementpb.MetaCommand {
	cmds := recordedLeases()[:5]
	together := transaction(11, 1, 2)
	t := together.GetTransaction()
	t.Revokes = []int64{7, -8, 9}
	for i, p := range t.Participants {
		p.Effects = nil
		for rev := int64(10 + i); rev <= 11; rev++ {
			p.Steps = append(p.Steps, &placementpb.Step{Revision: rev, Effects: []byte{byte(rev)}})
		}
	}
	return append(cmds, together)
}

// TestFormat1IsWhatItWas holds the durable bytes against what the first version with
// this format wrote: each command as it lies in the meta log, and the rows set and
// deleted when it is applied, in order. If it fails, this version cannot continue the
// data of another one: a change of bytes needs a new format, and a recording of its
// own beside these.
func TestFormat1IsWhatItWas(t *testing.T) {
	checkRecording(t, "testdata/format1.txt", recordedCommands(), "cluster=7 bound=30 compacted=15 next=4\n"+
		"r1@2[,c) active=true mark=1 {5 at 9 split=true }\n"+
		"r3@2[c,h) active=true mark=9\n"+
		"r2@1[h,) active=true mark=20 {12 at 21 split=false \x02}\n")
	checkRecording(t, "testdata/format1_auth.txt", recordedAuth(), "cluster=7 bound=1 compacted=-1 next=2\n"+
		"r1@1[,) active=false mark=1\n"+
		"auth enabled=false revision=18\nrole r: readwrite[a,c)\nuser root: [root] \"y\"\nuser u: [r] no password\n")
	checkRecording(t, "testdata/format1_alarms.txt", recordedAlarms(), "cluster=7 bound=1 compacted=-1 next=2\n"+
		"r1@1[,) active=false mark=1\nalarm -3 of 0\nalarm 2 of 5\n")
	checkRecording(t, "testdata/format1_nodes.txt", recordedNodes(), "cluster=7 bound=1 compacted=-1 next=2\n"+
		"r1@1[,) active=false mark=1\n"+
		"node 2 \"other\" peers=[http://b:2380] clients=[http://other:2379 unix:s] version=\"v1\" incarnation=\"bbbbbbbb\"\n"+
		"node 2748 \"c\" peers=[http://c:2380] clients=[] version=\"\" incarnation=\"\"\n")
	checkRecording(t, "testdata/format1_leases.txt", recordedLeases(), "cluster=7 bound=50 compacted=-1 next=4\n"+
		"r1@2[,c) active=true mark=1 {7 at 9 split=true }\nr3@2[c,h) active=false mark=9\n"+
		"r2@1[h,) active=true mark=1 {8 at 10 split=false \x02} {9 at 11 split=false \x02}\n"+
		"lease -8 ttl=9000000000 remaining=4000 r2@1[h,)\nlease 7 ttl=60 remaining=0 r1@1[,h)\n")
}

// Several leases that end at once, and what is decided with them, are in format 2.
func TestFormat2IsWhatItWas(t *testing.T) {
	checkRecording(t, "testdata/format2_together.txt", recordedTogether(), "cluster=7 bound=50 compacted=-1 next=3\n"+
		"r1@1[,h) active=true mark=1 {6 at 11 split=false 10:\n 11:\v}\nr2@1[h,) active=true mark=1 {6 at 11 split=false 11:\v}\n")
}

func checkRecording(t *testing.T, name string, commands []*placementpb.MetaCommand, state string) {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	db := newMachine(t).db
	s := New()
	var want, got strings.Builder
	index := uint64(0)
	for _, line := range strings.Split(string(content), "\n") {
		if strings.HasPrefix(line, "#") || line == "" {
			continue
		}
		fmt.Fprintln(&want, line)
		data, isCommand := strings.CutPrefix(line, "command ")
		if !isCommand {
			continue
		}
		index++
		b, err := hex.DecodeString(data)
		if err != nil {
			t.Fatal(err)
		}
		// Read as another version wrote it, and written anew by this one.
		cmd, err := DecodeCommand(b)
		if err != nil {
			t.Fatalf("command %d: %v", index, err)
		}
		made := commands[index-1]
		made.Epoch = 3
		// Only the format differs, which is now the newest for every command.
		rewritten, err := DecodeCommand(EncodeCommand(made))
		if err != nil || rewritten.Format != commandFormat {
			t.Fatalf("command %d is written as %v: %v", index, rewritten, err)
		}
		rewritten.Format = cmd.Format
		if b, err = (proto.MarshalOptions{Deterministic: true}).Marshal(rewritten); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&got, "command %x\n", b)
		ch, err := s.Apply(index, 3, cmd)
		if err != nil {
			t.Fatal(err)
		}
		batch := db.NewBatch()
		if err := s.Stage(batch, ch); err != nil {
			t.Fatal(err)
		}
		describeBatch(t, &got, batch)
		if err := batch.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	if int(index) != len(commands) {
		t.Errorf("%d commands are recorded, want %d", index, len(commands))
	}
	if got.String() != want.String() {
		t.Errorf("this version writes\n%swant\n%s", got.String(), want.String())
	}
	loaded, err := Load(db)
	if err != nil {
		t.Fatal(err)
	}
	if d := dump(loaded); d != state {
		t.Errorf("loaded\n%swant\n%s", d, state)
	}
}

// describeBatch writes what the batch sets and deletes, in order.
func describeBatch(t *testing.T, out *strings.Builder, b *pebble.Batch) {
	t.Helper()
	for r := b.Reader(); ; {
		kind, key, value, ok, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		if !ok {
			return
		}
		switch kind {
		case pebble.InternalKeyKindSet:
			fmt.Fprintf(out, "set %x %x\n", key, value)
		case pebble.InternalKeyKindDelete:
			fmt.Fprintf(out, "delete %x\n", key)
		default:
			t.Fatalf("%v of %x", kind, key)
		}
	}
}
