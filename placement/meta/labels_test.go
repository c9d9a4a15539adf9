package meta

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// labelsOf reads labels with spaces between them. One without a value removes its key.
func labelsOf(text string) (labels []*placementpb.Label) {
	for word := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(word, "=")
		labels = append(labels, &placementpb.Label{Key: key, Value: value})
	}
	return labels
}

func startedWith(labels string) *placementpb.Node {
	n := register(2, "b", "b").GetRegisterNode()
	n.ConfiguredLabels = labelsOf(labels)
	n.ChangeLabels(n.ConfiguredLabels)
	return n
}

// stateWith has one member, which has started with some labels, and whose labels an operator has then changed.
func stateWith(t *testing.T, version placementpb.Version, configured, changed string) *State {
	known := startedWith(configured)
	known.ChangeLabels(labelsOf(changed))
	m := newMachine(t)
	m.must(withNodes(bootstrap(), known))
	m.must(setVersion(uint32(version), bytes.Repeat([]byte{'s'}, placementpb.TokenSecretBytes)))
	return m.state
}

func TestTheLastChangeOfALabelWins(t *testing.T) {
	for _, c := range []struct{ first, changed, second, want string }{
		{"", "", "disk=hdd zone=a", "disk=hdd zone=a"},
		{"disk=hdd zone=a", "", "", ""},
		{"disk=hdd zone=a", "disk=nvme pool=x zone=b", "disk=hdd zone=a", "disk=nvme pool=x zone=b"},
		{"disk=hdd zone=a", "disk zone", "disk=hdd zone=a", ""},
		{"disk=hdd zone=a", "disk=nvme pool=x zone=b", "disk=ssd zone=a", "disk=ssd pool=x zone=b"},
		{"disk=hdd zone=a", "disk=nvme zone=b", "zone=c", "zone=c"},
		{"", "pool=x", "pool=y", "pool=y"},
	} {
		s := stateWith(t, placementpb.RulesVersion, c.first, c.changed)
		record, refusal := s.Registered(startedWith(c.second))
		if refusal != 0 || (record == nil) != (c.first == c.second) {
			t.Fatalf("%+v: the record %v, refused for %s", c, record, refusal)
		}
		if record != nil { // The sequencer proposes the record, from which each replica computes it again.
			if _, err := s.Apply(9, 3, &placementpb.MetaCommand{Epoch: 3, Command: &placementpb.MetaCommand_RegisterNode{RegisterNode: record}}); err != nil {
				t.Fatal(err)
			}
		}
		got := s.Members().Get(2)
		if labels := strings.Join(placementpb.FormatLabels(got.AllLabels()), " "); labels != c.want || record != nil && !proto.Equal(got, record) {
			t.Errorf("%+v: the labels %q, in %v", c, labels, got)
		}
	}
}

// Release 0.9.0 stores a registration as it is, with the fields that it does not know.
func TestRegistrationBeforeRulesTakesLabelsAsTheyAre(t *testing.T) {
	s := stateWith(t, placementpb.MinVersion, "disk=hdd zone=a", "")
	fromOldRelease, unchecked := startedWith(""), startedWith("disk=hdd zone=a")
	fromOldRelease.Zone = "b"
	unchecked.Labels = labelsOf("!")
	unchecked.ConfiguredLabels = labelsOf("!")
	for _, n := range []*placementpb.Node{fromOldRelease, unchecked} {
		if record, _ := s.Registered(n); !proto.Equal(record, n) {
			t.Errorf("%v is recorded as %v", n, record)
		}
	}
	if _, refusal := stateWith(t, placementpb.RulesVersion, "", "").Registered(unchecked); refusal == 0 {
		t.Error("a cluster with rules takes a label without a value")
	}
}
