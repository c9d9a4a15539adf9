package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// readBundle returns the files of an archive. Profiles are decompressed.
func readBundle(t *testing.T, name string) map[string]string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	gunzip := func(r io.Reader) io.Reader {
		plain, err := gzip.NewReader(r)
		check(err)
		return plain
	}
	content, err := os.ReadFile(name)
	check(err)
	files := make(map[string]string)
	for archive := tar.NewReader(gunzip(bytes.NewReader(content))); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return files
		}
		check(err)
		var file io.Reader = archive
		if path.Ext(h.Name) == ".pprof" {
			file = gunzip(file)
		}
		content, err := io.ReadAll(file)
		check(err)
		files[strings.TrimPrefix(h.Name, "hawser-debug/")] = string(content)
	}
}

func TestDebugBundle(t *testing.T) {
	const value, password, clusterToken = "value-7c1e", "password-93ab", "token-55d0"
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) {
		c.BcryptCost, c.InitialClusterToken = 4, clusterToken
	}})
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// The sequencer's node stays up, so that no election is in the way.
	asked := cluster.Leader()
	c := asked.Client()
	must(c.Put(t.Context(), "key", value))
	must(c.UserAdd(t.Context(), "root", password))
	must(c.UserAdd(t.Context(), "user", password))
	must(c.UserGrantRole(t.Context(), "root", "root"))
	must(c.AuthEnable(t.Context()))
	dead := cluster.Nodes[0]
	if dead == asked {
		dead = cluster.Nodes[1]
	}
	dead.Kill()

	name := filepath.Join(t.TempDir(), "bundle.tar.gz")
	bundle := func(user string) (code int, stdout, stderr string) {
		return execute(t, "", "debug", "bundle", name, "--cpu-seconds=1", "--user", user,
			"--endpoints", asked.Inside().ClientAddr(), "--dial-timeout=20s", "--command-timeout=20s")
	}
	for _, user := range []string{"", "user:" + password} {
		code, _, stderr := bundle(user)
		if _, err := os.Stat(name); code != exitFailed || !strings.Contains(stderr, "role root") || err == nil {
			t.Fatalf("as %q: code %d, %s, file: %v", user, code, stderr, err)
		}
	}
	code, _, stderr := bundle("root:" + password)
	if code != 0 || !strings.Contains(stderr, "does not answer") {
		t.Fatalf("code %d, %s", code, stderr)
	}
	files, found := readBundle(t, name), make(map[string]int)
	for file, content := range files {
		found[path.Base(file)]++
		for _, secret := range []string{value, password, clusterToken, "$2a$"} {
			if strings.Contains(content, secret) {
				t.Errorf("%s contains %q", file, secret)
			}
		}
		if want := map[string]string{
			"status.json": "node-down", "settings.json": "range_max_bytes", "errors.txt": "does not answer",
			"usage.json": `"keys":`, "top.json": "127.0.0.1", "events.json": "does not answer",
			"flags.txt": `--bcrypt-cost="4"`, "metrics.txt": "hawser_engine_sublevels",
		}[path.Base(file)]; !strings.Contains(content, want) {
			t.Errorf("%s lacks %q", file, want)
		}
	}
	// The nodes share this process, which can take only one CPU profile at a time.
	for file, least := range map[string]int{
		"status.json": 1, "settings.json": 1, "nodes.json": 1, "range-map.json": 1, "errors.txt": 1,
		"usage.json": 1, "top.json": 1, "events.json": 1,
		"flags.txt": 2, "metrics.txt": 2, "goroutines.txt": 2, "heap.pprof": 2, "cpu.pprof": 1,
	} {
		if found[file] < least {
			t.Errorf("%d of %s, want %d; errors: %s", found[file], file, least, files["errors.txt"])
		}
	}
	if code, _, stderr := bundle("root:" + password); code != exitUsage || !strings.Contains(stderr, "exists") {
		t.Errorf("an existing file: code %d, %s", code, stderr)
	}
}

func TestFileNamesInABundleAreHarmless(t *testing.T) {
	for name, want := range map[string]string{"n1": "n1", "": "unnamed", "..": "_.", "../a b\x1b": "_._a_b_", "-rf": "_rf"} {
		if got := fileName(name); got != want {
			t.Errorf("fileName(%q) = %q, want %q", name, got, want)
		}
	}
}
