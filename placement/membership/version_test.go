package membership

import (
	"testing"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestTokensAlwaysHaveASecret(t *testing.T) {
	v := NewVersion(zap.NewNop())
	var secret []byte
	v.SignTokens(func(s []byte) { secret = s })
	if len(secret) != placementpb.TokenSecretBytes || v.Known() {
		t.Errorf("before the first cut, the secret has %d bytes", len(secret))
	}
	v.Cut(&placementpb.Cut{First: true, ClusterVersion: &placementpb.ClusterVersion{Version: uint32(placementpb.MinVersion), TokenSecret: []byte("shared")}})
	if string(secret) != "shared" || !v.Known() {
		t.Errorf("after the first cut, the secret is %q", secret)
	}
}
