package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEveryFlagOfBytesTakesUnits(t *testing.T) {
	found := 0
	for _, o := range options {
		if !strings.HasSuffix(o.name, "-bytes") {
			continue
		}
		found++
		for text, want := range map[string]string{"512MiB": "536870912", "0.5 gib": "536870912", "300MB": "300000000", "0x1000000b": "268435467"} {
			file := filepath.Join(t.TempDir(), "hawser.yaml")
			if err := os.WriteFile(file, []byte(o.name+": "+text), 0o600); err != nil {
				t.Fatal(err)
			}
			for _, source := range []struct{ args, environ []string }{
				{args: []string{"--" + o.name, text}}, {environ: []string{variableOf(o.name) + "=" + text}}, {args: []string{"--config-file", file}},
			} {
				if c, _, err := load(t, source.args, source.environ...); err != nil || c.option(o.name).get() != want {
					t.Errorf("%s=%s from %v: %s, %v", o.name, text, source, c.option(o.name).get(), err)
				}
			}
		}
		for _, text := range []string{"1G", "1.5", "-1GiB", "GiB", "1e9GiB", "99999999TiB"} {
			if _, _, err := load(t, []string{"--" + o.name + "=" + text}); err == nil || !strings.Contains(err.Error(), "64MiB") {
				t.Errorf("%s=%s: %v", o.name, text, err)
			}
		}
	}
	if found < 7 {
		t.Errorf("only %d flags take bytes", found)
	}
}
