package meta

import (
	"bytes"
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func setVersion(version uint32, secret []byte) *placementpb.MetaCommand {
	return &placementpb.MetaCommand{Epoch: 3, Command: &placementpb.MetaCommand_ClusterVersion{
		ClusterVersion: &placementpb.ClusterVersion{Version: version, TokenSecret: secret}}}
}

func TestClusterVersionIsStored(t *testing.T) {
	m := newMachine(t)
	m.must(bootstrap())
	if v := m.state.Version(); v != 1 {
		t.Fatalf("version %d without a row", v)
	}
	for _, fill := range []byte{'a', 'b'} {
		secret := bytes.Repeat([]byte{fill}, placementpb.TokenSecretBytes)
		m.must(setVersion(2, secret))
		loaded, err := Load(m.db)
		if err != nil {
			t.Fatal(err)
		}
		if loaded.Version() != 2 || !bytes.Equal(loaded.VersionRecord().TokenSecret, secret) {
			t.Errorf("loaded %v", loaded.VersionRecord())
		}
	}
	secret := bytes.Repeat([]byte{'s'}, placementpb.TokenSecretBytes)
	for _, bad := range []*placementpb.MetaCommand{setVersion(1, secret), setVersion(uint32(placementpb.MaxVersion)+1, secret), setVersion(2, secret[1:])} {
		_, err := m.state.Apply(9, 3, bad)
		if !errors.Is(err, ErrInvalidCommand) || bytes.Contains([]byte(err.Error()), secret[:8]) {
			t.Errorf("version %d: %v", bad.GetClusterVersion().Version, err)
		}
		if newer := bad.GetClusterVersion().Number() > placementpb.MaxVersion; durable.IsNewer(err) != newer {
			t.Errorf("version %d: %v; want a newer format: %t", bad.GetClusterVersion().Version, err, newer)
		}
	}
}

func TestFormat3IsWhatItWas(t *testing.T) {
	checkRecording(t, "testdata/format3_version.txt",
		[]*placementpb.MetaCommand{bootstrap(), setVersion(2, bytes.Repeat([]byte{'s'}, placementpb.TokenSecretBytes))},
		"cluster=7 bound=1 compacted=-1 next=2\nr1@1[,) active=false mark=1\n")
}

// Release 0.9.0 has set field 6, which is reserved now. A rollback finds it again.
func TestSettingsWithCopysetsOpenWhole(t *testing.T) {
	settings := &placementpb.Settings{PlannerOff: new(true)}
	settings.ProtoReflect().SetUnknown([]byte{6 << 3, 1})
	m := newMachine(t)
	m.must(bootstrap())
	m.must(&placementpb.MetaCommand{Epoch: 3, Command: &placementpb.MetaCommand_ChangeMembers{ChangeMembers: &placementpb.NodeList{
		Header: &placementpb.MembershipHeader{Generation: 1, Replicas: 3, NextMetaReplica: 2, Settings: settings},
		Nodes:  []*placementpb.Node{{NodeId: 1, MetaReplica: 1, PeerUrls: []string{"http://a:1"}}},
	}}})
	loaded, err := Load(m.db)
	if err != nil {
		t.Fatal(err)
	}
	if got := loaded.Members().Header.Settings; !proto.Equal(got, settings) || got.Check(1) != nil {
		t.Errorf("loaded %v", got)
	}
}
