package config

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestK3sFileIsAccepted(t *testing.T) {
	c, _, err := load(t, []string{"--config-file=testdata/k3s.yaml"})
	if err != nil || !c.Several() || !c.SocketOpts.ReusePort || !c.PeerTLS.ClientCertAuth {
		t.Fatalf("config %+v, error %v", c, err)
	}
}

func TestBootstrapFlagsMatterOnlyWithoutData(t *testing.T) {
	for _, arg := range []string{
		"--initial-cluster=other=http://127.0.0.1:1",
		"--initial-cluster=default=http://127.0.0.1:1",
		"--initial-cluster=default",
		"--discovery-token=t",
	} {
		for _, hasData := range []bool{false, true} {
			fs := pflag.NewFlagSet("hawser", pflag.ContinueOnError)
			src := NewSource(fs)
			src.HasData = func(string) bool { return hasData }
			if err := fs.Parse([]string{arg}); err != nil {
				t.Fatal(err)
			}
			_, warnings, err := src.Load(nil)
			if (err == nil) != hasData || strings.Contains(strings.Join(warnings, ""), "already initialized") != hasData {
				t.Errorf("%s, data %t: warnings %q, error %v", arg, hasData, warnings, err)
			}
		}
	}
}
