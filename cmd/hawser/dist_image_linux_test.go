package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/support/child"
)

// image is the OCI image of `make dist`, unpacked.
type image struct {
	OS, Architecture string
	Config           struct {
		User                 string
		Entrypoint, Cmd, Env []string
		Volumes              map[string]struct{}
	}
	// root is the file system, and listing what tar says of its modes and owners.
	root, listing string
	// name is the name under which an engine loads it.
	name string
}

// unpackImage reads the archive for this platform.
func unpackImage(t *testing.T) image {
	layout, img := t.TempDir(), image{root: t.TempDir()}
	runProgram(t, layout, "tar", "-xf", artifact(t, "hawser-*-linux-"+runtime.GOARCH+".oci.tar"))
	type descriptor struct {
		Digest      string
		Annotations map[string]string
	}
	blob := func(d descriptor) string {
		return filepath.Join(layout, "blobs", strings.Replace(d.Digest, ":", "/", 1))
	}
	var index struct{ Manifests []descriptor }
	if readJSON(t, &index, layout, "index.json"); len(index.Manifests) != 1 {
		t.Fatalf("manifests: %v", index.Manifests)
	}
	img.name = index.Manifests[0].Annotations["org.opencontainers.image.ref.name"]
	var manifest struct {
		Config descriptor
		Layers []descriptor
	}
	readJSON(t, &manifest, blob(index.Manifests[0]))
	readJSON(t, &img, blob(manifest.Config))
	for _, layer := range manifest.Layers {
		img.listing += runProgram(t, img.root, "tar", "--no-same-owner", "--numeric-owner", "-xvvzf", blob(layer))
	}
	return img
}

func TestDistImageMatchesTheDockerfile(t *testing.T) {
	img, dockerfile := unpackImage(t), readText(t, "../../Dockerfile")
	if img.OS != "linux" || img.Architecture != runtime.GOARCH || len(img.Config.Volumes) != 1 {
		t.Errorf("platform %s/%s, volumes %v", img.OS, img.Architecture, img.Config.Volumes)
	}
	list := func(args []string) string { return `["` + strings.Join(args, `", "`) + `"]` }
	lines := []string{"ENV " + strings.Join(img.Config.Env, " "), "USER " + img.Config.User, "ENTRYPOINT " + list(img.Config.Entrypoint), "CMD " + list(img.Config.Cmd)}
	for volume := range img.Config.Volumes {
		lines = append(lines, "VOLUME "+volume)
	}
	for _, line := range lines {
		if !strings.Contains(dockerfile, "\n"+line+"\n") {
			t.Errorf("the Dockerfile lacks the image's %s", line)
		}
	}
}

func TestDistImageContents(t *testing.T) {
	img := unpackImage(t)
	expectDeclared(t, filepath.Join(img.root, "usr/bin/hawser"), filepath.Join(img.root, "usr/share/doc/hawser"))
	etcdctl := filepath.Join(img.root, "usr/local/bin/etcdctl")
	expectDeclared(t, etcdctl, filepath.Join(img.root, "usr/share/doc/etcdctl"))
	if build := runProgram(t, ".", "go", "version", "-m", etcdctl); !strings.Contains(build, "CGO_ENABLED=0") {
		t.Errorf("etcdctl may need libraries that the image lacks:\n%s", build)
	}
	if !x509.NewCertPool().AppendCertsFromPEM([]byte(readText(t, img.root, "etc/ssl/certs/ca-certificates.crt"))) {
		t.Error("the image has no root certificates")
	}
	if !regexp.MustCompile(`^localhost/hawser:[\w.-]+$`).MatchString(img.name) {
		t.Errorf("the image is named %q", img.name)
	}
	// Under bubblewrap the user owns every file, so running the image does not show these.
	user := strings.Replace(img.Config.User, ":", "/", 1)
	for _, entry := range []string{"drwxr-xr-x " + user + " .* var/lib/hawser/", "drwxr-xr-x " + user + " .* var/lib/etcd/",
		"drwxrwxrwt 0/0 .* tmp/", "-rwxr-xr-x 0/0 .* usr/bin/hawser"} {
		if !regexp.MustCompile("(?m)^" + entry + "$").MatchString(img.listing) {
			t.Errorf("no entry %q in:\n%s", entry, img.listing)
		}
	}
}

func TestDistImageServes(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	img, volume := unpackImage(t), t.TempDir()
	img.run(t, slices.Concat(img.Config.Entrypoint, img.Config.Cmd), map[string]string{"/var/lib/hawser": volume}, func(ctx context.Context) {
		expectServing(ctx, t, nil).Close()
	})
	expectData(t, filepath.Join(volume, "data"))
}

// inOwnNetwork reports whether the test runs in a network namespace of its own, where it may use etcd's
// ports. If not, it runs the test again in one, and the caller must return.
func inOwnNetwork(t *testing.T) bool {
	const marker = "HAWSER_TEST_OWN_NETWORK"
	if os.Getenv(marker) == t.Name() {
		return true
	}
	artifact(t, "SHA256SUMS")
	if _, err := exec.LookPath("bwrap"); err != nil {
		t.Fatalf("install bubblewrap: %v", err)
	}
	out := runProgram(t, ".", "bwrap", "--unshare-net", "--dev-bind", "/", "/", "--setenv", marker, t.Name(),
		"--", os.Args[0], "-test.v", "-test.timeout=5m", "-test.run=^"+t.Name()+"$")
	if !strings.Contains(out, "--- PASS: "+t.Name()) {
		t.Errorf("the test did not run:\n%s", out)
	}
	return false
}

// run runs a command as process 1 and as the image's user, with a read-only root, until use returns.
// volumes maps directories of the container to those of the test.
func (img image) run(t *testing.T, command []string, volumes map[string]string, use func(context.Context)) {
	runProgram(t, img.root, "mkdir", "proc", "dev")
	uid, gid, _ := strings.Cut(img.Config.User, ":")
	args := []string{"--unshare-user", "--unshare-pid", "--as-pid-1", "--die-with-parent", "--info-fd", "3", "--uid", uid, "--gid", gid,
		"--ro-bind", img.root, "/", "--proc", "/proc", "--dev", "/dev", "--tmpfs", "/tmp"}
	for inside, outside := range volumes {
		runProgram(t, img.root, "mkdir", "-p", "."+inside)
		args = append(args, "--bind", outside, inside)
	}
	args = append(append(args, "--"), command...)
	info, infoWriter, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer info.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	sandbox := exec.CommandContext(ctx, "bwrap", args...)
	sandbox.Env, sandbox.Stderr, sandbox.ExtraFiles = img.Config.Env, t.Output(), []*os.File{infoWriter}
	err = child.Start(sandbox)
	infoWriter.Close()
	if err != nil {
		t.Fatal(err)
	}
	var server struct {
		PID int `json:"child-pid"`
	}
	if err := json.NewDecoder(info).Decode(&server); err != nil || server.PID <= 0 {
		t.Fatalf("bubblewrap started nothing: %v, %v", err, sandbox.Wait())
	}
	defer func() {
		_ = syscall.Kill(server.PID, syscall.SIGTERM) // Wait reports an earlier exit
		if err := sandbox.Wait(); err != nil {
			t.Errorf("exit: %v", err)
		}
	}()
	use(ctx)
}

// expectServing writes and reads a key on the default port, and returns the client.
func expectServing(ctx context.Context, t *testing.T, security *tls.Config) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Context: ctx, Endpoints: []string{"127.0.0.1:2379"}, TLS: security, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	if got, err := client.Get(ctx, "k"); err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "v" {
		t.Errorf("got %v, error %v", got, err)
	}
	return client
}

func expectData(t *testing.T, dir string) {
	t.Helper()
	if files, err := os.ReadDir(dir); len(files) == 0 {
		t.Errorf("no data in %s: %v", dir, err)
	}
}
