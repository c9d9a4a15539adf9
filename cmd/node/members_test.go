package node

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/range/engine"
)

// restarted starts a node on a disk, with other flags if change is not nil.
func restarted(t *testing.T, disk vfs.FS, change func(*Config)) *Node {
	t.Helper()
	cfg := testConfig(disk)
	if change != nil {
		change(&cfg)
	}
	n, err := Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestNodeIsOnRecordWhenItServes: with the addresses that clients can reach, real ports
// included, and with what the flags of its newest start say; but the peer URLs stay (etcd/M7).
func TestNodeIsOnRecordWhenItServes(t *testing.T) {
	disk := vfs.NewMem()
	n := restarted(t, disk, nil)
	incarnation := n.core.Incarnation()
	check := func(name string) {
		t.Helper()
		list, err := dial(t, n).MemberList(t.Context())
		if err != nil || len(list.Members) != 1 {
			t.Fatalf("members %v, %v", list, err)
		}
		m := list.Members[0]
		if m.ID != n.core.NodeID || m.Name != name || len(m.ClientURLs) != 1 || m.ClientURLs[0] != "http://"+n.ClientAddr() ||
			len(m.PeerURLs) != 1 || m.PeerURLs[0] != "http://localhost:2380" {
			t.Errorf("member %v, want %s at %s", m, name, n.ClientAddr())
		}
		if known := n.core.Members.Known(); len(known) != 1 || !bytes.Equal(known[0].Incarnation, incarnation) || known[0].Version == "" {
			t.Errorf("on record is %v", known)
		}
	}
	check("default")
	closeTest(t, n)
	n = restarted(t, disk, func(c *Config) {
		c.Name, c.InitialAdvertisePeerURLs = "other", []url.URL{{Scheme: "http", Host: "127.0.0.1:7"}}
		c.InitialCluster = "other=http://127.0.0.1:7"
	})
	defer closeTest(t, n)
	check("other")
}

// TestDirectoryWithoutNodesGetsOne: one that an older release has written has no nodes in
// the meta state, and no name.
func TestDirectoryWithoutNodesGetsOne(t *testing.T) {
	disk := vfs.NewMem()
	n := restarted(t, disk, nil)
	before := n.core.Incarnation()
	closeTest(t, n)
	withEngine(t, disk, func(db *pebble.DB) error {
		row := binary.BigEndian.AppendUint64(append(durable.GroupKey(durable.MetaGroupID, durable.KindState), 'm'), n.core.NodeID)
		if _, closer, err := db.Get(row); err != nil {
			return err
		} else if err := closer.Close(); err != nil {
			return err
		}
		return errors.Join(db.Delete(row, pebble.NoSync), db.Delete(durable.NodeKey("incarnation"), pebble.Sync))
	})
	n = restarted(t, disk, nil)
	defer closeTest(t, n)
	known := n.core.Members.Known()
	if len(known) != 1 || known[0].NodeId != n.core.NodeID || !bytes.Equal(known[0].Incarnation, n.core.Incarnation()) {
		t.Errorf("on record is %v", known)
	}
	if bytes.Equal(before, n.core.Incarnation()) {
		t.Error("the name of a directory follows from something")
	}
}

// TestOtherDirectoryOfANodeIsRefused: the start ends with etcd's words (etcd/M8).
func TestOtherDirectoryOfANodeIsRefused(t *testing.T) {
	disk := vfs.NewMem()
	n := restarted(t, disk, nil)
	closeTest(t, n)
	withEngine(t, disk, func(db *pebble.DB) error {
		return db.Delete(durable.NodeKey("incarnation"), pebble.Sync) // the next start draws another
	})
	_, err := Start(t.Context(), testConfig(disk))
	var refused membership.BootstrappedError
	if !errors.As(err, &refused) || refused.NodeID != n.core.NodeID ||
		!strings.Contains(err.Error(), fmt.Sprintf("member %x has already been bootstrapped", n.core.NodeID)) {
		t.Fatalf("the start ended with %v", err)
	}
}

// TestDamagedIncarnationIsDamage, and not the name of another directory.
func TestDamagedIncarnationIsDamage(t *testing.T) {
	disk := vfs.NewMem()
	closeTest(t, restarted(t, disk, nil))
	withEngine(t, disk, func(db *pebble.DB) error {
		row, closer, err := db.Get(durable.NodeKey("incarnation"))
		if err != nil {
			return err
		}
		defer closer.Close()
		row = bytes.Clone(row)
		row[5] ^= 1
		return db.Set(durable.NodeKey("incarnation"), row, pebble.Sync)
	})
	if _, err := Start(t.Context(), testConfig(disk)); !errors.Is(err, engine.ErrDamaged) {
		t.Fatalf("the start ended with %v", err)
	}
}
