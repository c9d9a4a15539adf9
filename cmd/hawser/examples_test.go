package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/hawser-kv/hawser/cmd/config"
)

// loadValid reads a command line that must be valid and give no warning.
func loadValid(t *testing.T, args ...string) config.Config {
	t.Helper()
	return loadValidIn(t, nil, args...)
}

// loadValidIn is loadValid with environment variables.
func loadValidIn(t *testing.T, environ []string, args ...string) config.Config {
	t.Helper()
	fs := pflag.NewFlagSet("hawser", pflag.ContinueOnError)
	load := withImageDefaults(config.NewSource(fs).Load, fs)
	if err := fs.Parse(args); err != nil {
		t.Fatal(err)
	}
	c, warnings, err := load(environ)
	if err != nil || len(warnings) > 0 {
		t.Fatalf("%q: warnings %q, error %v", args, warnings, err)
	}
	return c
}

func TestSampleIsValidWithAndWithoutItsCommentedKeys(t *testing.T) {
	const sample = "../../packaging/hawser.yaml"
	loadValid(t, "--config-file", sample)

	text := regexp.MustCompile(`(?m)^#([a-z]|  )`).ReplaceAllString(readText(t, sample), "$1")
	text = strings.NewReplacer("name: default", "name: n1", "http://127.0.0.1:2379", "https://10.0.0.1:2379").Replace(text)
	file := filepath.Join(t.TempDir(), "hawser.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if c := loadValid(t, "--config-file", file); !c.Several() || !c.PeerTLS.ClientCertAuth {
		t.Errorf("not a cluster with TLS: %+v", c)
	}
}

func TestDockerfileCommandIsValid(t *testing.T) {
	_, command, _ := strings.Cut(readText(t, "../../Dockerfile"), "\nCMD ")
	var args []string
	if err := json.Unmarshal([]byte(command), &args); err != nil {
		t.Fatal(err)
	}
	environ := regexp.MustCompile(imageDataDirVariable+`=\S+`).FindAllString(readText(t, "../../Dockerfile"), -1)
	if c := loadValidIn(t, environ, args...); !strings.HasPrefix(c.DataDir, "/var/lib/hawser/") {
		t.Errorf("%s is not on the volume", c.DataDir)
	}
}

func TestStatefulSetPodsAreOneCluster(t *testing.T) {
	var set struct {
		Kind string
		Spec struct {
			Replicas int
			Template struct {
				Spec struct{ Containers []struct{ Args []string } }
			}
		}
	}
	for documents := yaml.NewDecoder(strings.NewReader(readText(t, "../../packaging/statefulset.yaml"))); set.Kind != "StatefulSet"; {
		if err := documents.Decode(&set); err != nil {
			t.Fatal(err)
		}
	}
	ids := map[uint64]bool{}
	for i := range set.Spec.Replicas {
		expand := strings.NewReplacer("$(POD)", fmt.Sprint("hawser-", i), "$(DOMAIN)", "hawser-peers.default.svc")
		c := loadValid(t, strings.Fields(expand.Replace(strings.Join(set.Spec.Template.Spec.Containers[0].Args, " ")))...)
		cluster, err := c.Cluster()
		if err != nil || len(cluster.Members) != set.Spec.Replicas {
			t.Fatalf("pod %d: cluster %v, error %v", i, cluster, err)
		}
		ids[cluster.ID] = true
	}
	if len(ids) != 1 {
		t.Errorf("cluster IDs %v", ids)
	}
}
