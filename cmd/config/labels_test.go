package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestLabelsComeFromEverySource(t *testing.T) {
	file := filepath.Join(t.TempDir(), "hawser.yaml")
	if err := os.WriteFile(file, []byte("zone: a\nlabel: [pool=x, disk=nvme]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ args, variable string }{
		{args: "--label pool=x --label disk=nvme --zone a"},
		{args: "--label pool=x,zone=a --label= --label disk=nvme --label pool=x"},
		{args: "--label pool=x,zone=a,disk=nvme --zone a"},
		{args: "--zone=", variable: "ETCD_LABEL=pool=x, disk=nvme, zone=a"},
		{args: "--config-file " + file},
	} {
		cfg, _, err := load(t, strings.Fields(c.args), c.variable)
		var n placementpb.Node
		cfg.ApplyLabels(&n)
		if got := fmt.Sprintf("%s %s", n.Zone, placementpb.FormatLabels(n.Labels)); err != nil || got != "a [disk=nvme pool=x]" {
			t.Errorf("%+v: %s, %v", c, got, err)
		}
	}
}

func TestBadLabelsAreRejected(t *testing.T) {
	var most []string
	for i := range placementpb.MaxLabels {
		most = append(most, fmt.Sprintf("k%d=v", i))
	}
	for args, want := range map[string]string{
		"--label zone=a --zone b":                     "differ",
		"--label disk=a --label disk=b":               "two values",
		"--label disk":                                "no value",
		"--label disk=a,b":                            "no value",
		"--label =a":                                  "not the key",
		"--zone a --label " + strings.Join(most, ","): "limit",
	} {
		if _, _, err := load(t, strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", args, err)
		}
	}
}
