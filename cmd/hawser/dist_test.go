package main

import (
	"context"
	"debug/elf"
	"net"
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

// artifact returns the one file of `make dist` that matches a pattern.
func artifact(t *testing.T, pattern string) string {
	t.Helper()
	dist := os.Getenv("HAWSER_DIST")
	if dist == "" {
		t.Skip("needs the packages: run `make dist-test`")
	}
	files, err := filepath.Glob(filepath.Join(dist, pattern))
	if err != nil || len(files) != 1 {
		t.Fatalf("%s matches %q: %v", pattern, files, err)
	}
	return files[0]
}

func runProgram(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

func readText(t *testing.T, path ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

func TestDistChecksumsCoverEveryFile(t *testing.T) {
	dist := filepath.Dir(artifact(t, "SHA256SUMS"))
	checked := runProgram(t, dist, "sha256sum", "--check", "SHA256SUMS")
	if files, err := os.ReadDir(dist); err != nil || strings.Count(checked, ": OK\n") != len(files)-1 {
		t.Errorf("files %v, error %v, checked:\n%s", files, err, checked)
	}
}

func TestDistArchiveServes(t *testing.T) {
	dir := t.TempDir()
	runProgram(t, dir, "tar", "--strip-components=1", "-xzf", artifact(t, "hawser-*-"+runtime.GOOS+"-"+runtime.GOARCH+".tar.gz"))
	serveAPut(t, filepath.Join(dir, "hawser"), "--config-file", readText(t, dir, "hawser.yaml"))
}

// Without cgo the binary is slower than the one that the benchmarks measure. With a shared library it
// would not start in an empty image.
func TestDistLinuxBinariesAreStaticWithCgo(t *testing.T) {
	archives, _ := filepath.Glob(filepath.Join(filepath.Dir(artifact(t, "SHA256SUMS")), "hawser-*-linux-a??64.tar.gz"))
	if len(archives) == 0 || os.Getenv("CGO_ENABLED") == "0" {
		t.Skip("no Linux binary was built with cgo")
	}
	for _, archive := range archives {
		dir := t.TempDir()
		runProgram(t, dir, "tar", "--strip-components=1", "-xzf", archive)
		binary, err := elf.Open(filepath.Join(dir, "hawser"))
		if err != nil {
			t.Fatal(err)
		}
		defer binary.Close()
		if slices.ContainsFunc(binary.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
			t.Errorf("%s needs a dynamic linker", archive)
		}
		if build := runProgram(t, dir, "go", "version", "-m", "hawser"); !strings.Contains(build, "CGO_ENABLED=1") || !strings.Contains(build, "netgo") {
			t.Errorf("%s lacks cgo or Go's resolver:\n%s", archive, build)
		}
		if !strings.Contains(readText(t, dir, "licenses/LICENSE.glibc"), "LESSER GENERAL PUBLIC LICENSE") {
			t.Errorf("%s lacks glibc's license", archive)
		}
	}
}

// The package is unpacked, not installed, and started with the command of its unit.
func TestDistDebianPackageServes(t *testing.T) {
	deb, root := artifact(t, "hawser_*_"+runtime.GOARCH+".deb"), t.TempDir()
	runProgram(t, root, "dpkg-deb", "--raw-extract", deb, root)
	if got := readText(t, root, "DEBIAN/conffiles"); !strings.Contains(got, "/etc/hawser/hawser.yaml") {
		t.Errorf("an upgrade would overwrite the configuration; conffiles: %q", got)
	}
	for _, file := range []string{"alerts.yaml", "dashboard.json"} {
		if !strings.Contains(readText(t, root, "usr/share/hawser/monitoring", file), "hawser_cluster_") {
			t.Errorf("%s names no metric of the cluster", file)
		}
	}
	for _, file := range []string{"bash-completion/completions/hawser", "zsh/vendor-completions/_hawser", "fish/vendor_completions.d/hawser.fish"} {
		if !strings.Contains(readText(t, root, "usr/share", file), "__complete") {
			t.Errorf("%s is not a completion script", file)
		}
	}
	start := regexp.MustCompile(`(?m)^ExecStart=(\S+) (\S+) (\S+)$`).FindStringSubmatch(readText(t, root, "usr/lib/systemd/system/hawser.service"))
	if start == nil {
		t.Fatal("the unit has no ExecStart with a flag and a file")
	}
	binary := filepath.Join(root, start[1])
	expectDeclared(t, binary, filepath.Join(root, "usr/share/doc/hawser"))
	if got := runProgram(t, root, binary, "__complete", "ra"); !strings.Contains(got, "range") {
		t.Errorf("completions of ra: %s", got)
	}
	serveAPut(t, binary, start[2], readText(t, root, start[3]))
}

// serveAPut runs a server as systemd does, with the sample configuration moved to a temporary
// directory and a Unix socket.
func serveAPut(t *testing.T, binary, flag, sample string) {
	t.Helper()
	dir := t.TempDir()
	if version := runProgram(t, dir, binary, "--version"); strings.Contains(version, "Git SHA: unknown") {
		t.Errorf("version:\n%s", version)
	}
	endpoint := "unix://" + filepath.Join(dir, "client")
	for from, to := range map[string]string{"/var/lib/hawser": filepath.Join(dir, "data"), "http://127.0.0.1:2379": endpoint} {
		if !strings.Contains(sample, from) {
			t.Fatalf("the sample does not mention %s", from)
		}
		sample = strings.ReplaceAll(sample, from, to)
	}
	if err := os.WriteFile(filepath.Join(dir, "config"), []byte(sample), 0o600); err != nil {
		t.Fatal(err)
	}
	notify, err := net.ListenPacket("unixgram", filepath.Join(dir, "notify"))
	if err != nil {
		t.Fatal(err)
	}
	defer notify.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	context.AfterFunc(ctx, func() { notify.Close() })

	server := exec.CommandContext(ctx, binary, flag, "config")
	server.Dir, server.Env, server.Stderr = dir, []string{"NOTIFY_SOCKET=" + notify.LocalAddr().String()}, t.Output()
	if err := child.Start(server); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = server.Process.Signal(syscall.SIGTERM) // Wait reports an earlier exit
		if err := server.Wait(); err != nil {
			t.Errorf("exit: %v", err)
		}
	}()
	state := make([]byte, 64)
	if n, _, err := notify.ReadFrom(state); err != nil || string(state[:n]) != "READY=1" {
		t.Fatalf("notification %q, error %v", state[:n], err)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	if got, err := client.Get(ctx, "k"); err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "v" {
		t.Errorf("got %v, error %v", got, err)
	}
}
