package membership

import (
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestProxySearchWarnsOncePerFinding(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	report, member := searchReport{log: zap.New(core)}, &placementpb.MemberDescription{ClusterId: 1}
	for range 2 {
		report.found(member, nil)
		report.found(nil, nil)
		report.found(member, &placementpb.MemberDescription{ClusterId: 2})
	}
	if all := logs.All(); len(all) != 2 || !strings.Contains(all[0].Message, "--accept-proxies") || !strings.Contains(all[1].Message, "another cluster") {
		t.Errorf("logged %v", all)
	}
}
