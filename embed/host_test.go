package embed_test

import (
	"crypto/tls"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

func TestChdir(t *testing.T) {
	ctx := deadline.Context(t)
	home := t.TempDir()
	t.Chdir(home)
	must(transport.SelfCert(zap.NewNop(), "tls", []string{"localhost:0"}, 1))
	cfg := embed.NewConfig()
	cfg.ClientTLSInfo = transport.TLSInfo{CertFile: "tls/cert.pem", KeyFile: "tls/key.pem"}
	cfg.ListenClientUrls = []url.URL{{Scheme: "unixs", Host: "s"}}
	cfg.LogOutputs = []string{"log"}
	cfg.Flags = []string{"--audit-log-path=audit", `--audit-log-rotation-config-json={"maxsize":1}`}
	// The audit log is about to rotate.
	must(0, os.WriteFile("audit", []byte(strings.Repeat("\n", 1<<20-100)), 0o600))
	s := must(embed.Start(ctx, cfg))
	defer s.Close()

	t.Chdir(t.TempDir())
	must(0, os.WriteFile("s", nil, 0o600))
	c := s.Client()
	must(c.Put(ctx, "k", "v"))
	must(c.Defragment(ctx, c.Endpoints()[0])) // It creates a WAL and an SSTable.
	must(tls.Dial("unix", strings.TrimPrefix(s.ClientAddr(), "unix:"), &tls.Config{InsecureSkipVerify: true})).Close()
	must(0, s.Close())
	if entries := must(os.ReadDir(".")); len(entries) != 1 || entries[0].Name() != "s" {
		t.Errorf("the new working directory has %v", entries)
	}
	if logs := must(filepath.Glob(filepath.Join(home, "audit*"))); len(logs) != 2 {
		t.Errorf("the audit log did not rotate in its directory: %q", logs)
	}
}

func TestDotDotLeavesTheRealWorkingDirectory(t *testing.T) {
	target := filepath.Join(t.TempDir(), "target")
	link := filepath.Join(t.TempDir(), "link")
	must(0, errors.Join(os.Mkdir(target, 0o700), os.Symlink(target, link)))
	t.Chdir(link)
	must(0, must(embed.Start(deadline.Context(t), &embed.Config{Dir: "../data", Logger: zap.NewNop()})).Close())
	must(os.Stat("../data/engine"))
}

func TestADirectoryHasOneServer(t *testing.T) {
	ctx := deadline.Context(t)
	cfg := onDisk(t)
	s := must(embed.Start(ctx, cfg))
	defer s.Close()
	t.Chdir(filepath.Dir(cfg.Dir))
	must(0, os.Symlink(cfg.Dir, "link"))
	for _, dir := range []string{filepath.Base(cfg.Dir), "link"} {
		cfg.Dir = dir
		if _, err := embed.Start(ctx, cfg); !errors.Is(err, engine.ErrInUse) {
			t.Fatalf("a second server in %s: %v", dir, err)
		}
	}
	must(s.Client().Put(ctx, "k", "v"))
}

func TestTheProgramMayDeleteTheDataBeforeClose(t *testing.T) {
	for _, part := range []string{"", "engine"} {
		ctx := deadline.Context(t)
		cfg := onDisk(t)
		s := must(embed.Start(ctx, cfg))
		must(s.Client().Put(ctx, "k", "v"))
		must(0, os.RemoveAll(filepath.Join(cfg.Dir, part)))
		if err := s.Close(); err != nil {
			t.Errorf("after deleting %q: %v", part, err)
		}
	}
}
