package membership

import (
	"errors"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

type fakeDirectory struct {
	version uint32
	err     error
}

func (d *fakeDirectory) ClusterVersion() uint32 { return d.version }

func (d *fakeDirectory) RaiseClusterVersion(version uint32) error {
	if d.err == nil {
		d.version = version
	}
	return d.err
}

func TestDirectoryIsRaisedOnlyAsFarAsACutAsks(t *testing.T) {
	prepare := &placementpb.Cut{Upgrade: &placementpb.UpgradeStep{Attempt: 3, Prepare: 8}}
	for name, tc := range map[string]struct {
		cut  *placementpb.Cut
		err  error
		want uint32
	}{
		"its own version":  {&placementpb.Cut{ClusterVersion: &placementpb.ClusterVersion{Version: 7}}, nil, 7},
		"a higher version": {&placementpb.Cut{ClusterVersion: &placementpb.ClusterVersion{Version: 8}}, nil, 8},
		"a probe":          {&placementpb.Cut{Upgrade: &placementpb.UpgradeStep{Attempt: 3}}, nil, 7},
		"the second step":  {prepare, nil, 8},
		"a failing disk":   {prepare, errors.New("disk"), 7},
	} {
		dir := &fakeDirectory{7, tc.err}
		var report, want *placementpb.VersionReport
		Upgrade{Directory: dir, Send: func(m *placementpb.ToSequencer) { report = m.GetVersionReport() }, Logger: zap.NewNop()}.Cut(tc.cut)
		if tc.cut.Upgrade != nil {
			want = &placementpb.VersionReport{Attempt: 3, StoredVersion: tc.want}
		}
		if dir.version != tc.want || !proto.Equal(report, want) {
			t.Errorf("%s: the directory is at %d, and the report is %v", name, dir.version, report)
		}
	}
}
