package main

import (
	"strings"
	"testing"
)

func TestErrorsShowControlCharacters(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, command := range []string{
		"--heartbeat-interval=100", "--config-file=absent", "--unknown", "proxy --join=no-url", "version -o json",
		"snapshot status absent", "backup list absent", "recover plan absent", "cluster set planner=maybe",
	} {
		for raw, shown := range map[string]string{"\r": `\r`, "\x1b[2J": `\x1b[2J`} {
			code, stdout, stderr := execute(t, "", strings.Split(command+raw, " ")...)
			if code == 0 || strings.Contains(stdout+stderr, raw) || !strings.Contains(stderr, shown) {
				t.Errorf("%q: exit code %d, %q", command+raw, code, stdout+stderr)
			}
		}
	}
}
