package proxy

import (
	"net/http"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/proxy/router"
)

func TestTheSlowRequestLogIgnoresAClaimedAddress(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.SlowRequest, c.Logger = 1, zap.New(core) })
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr+"/v3/kv/put", strings.NewReader(`{"key":"YQ=="}`))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("X-Forwarded-For", "claimed")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	slow := logs.FilterMessage("request stats").All()
	if len(slow) != 1 || slow[0].ContextMap()["remote"] != "127.0.0.1" {
		t.Errorf("got %v, want one entry whose remote is 127.0.0.1", slow)
	}
}
