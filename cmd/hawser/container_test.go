package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
)

func TestTheImageAcceptsEtcdsInvocations(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct{ environ, args, want string }{
		{"", "--image-defaults", "/volume 0.0.0.0:2379 127.0.0.1:2379"},
		{"ETCD_ADVERTISE_CLIENT_URLS=http://etcd:2379 ETCD_DATA_DIR=", "--image-defaults", "/volume 0.0.0.0:2379 etcd:2379"},
		{"ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:1 ETCD_DATA_DIR=/d", "--image-defaults", "/d 127.0.0.1:1 127.0.0.1:1"},
		{"", "/usr/local/bin/etcd -data-dir /d", "/d localhost:2379 localhost:2379"},
		{"", "--data-dir=/d/etcd", "/d/etcd localhost:2379 localhost:2379"},
		{"", "etcd", "default.hawser localhost:2379 localhost:2379"},
		{"", "etcd --name unwritable/a", "/volume localhost:2379 localhost:2379"},
	} {
		var got string
		var stderr strings.Builder
		a := &app{
			stdout: io.Discard, stderr: &stderr, environ: append(strings.Fields(c.environ), imageDataDirVariable+"=/volume", "ETCD_LOG_LEVEL=fatal"),
			start: func(_ context.Context, c config.Config, _ *zap.Logger) (server, error) {
				got = fmt.Sprint(c.DataDir, " ", c.ListenClientURLs[0].Host, " ", c.AdvertiseClientURLs[0].Host)
				return nil, errors.New("configured")
			},
		}
		a.run(strings.Fields(c.args))
		if got != c.want {
			t.Errorf("%s %s: got %q, want %q; %s", c.environ, c.args, got, c.want, &stderr)
		}
	}
}

func TestAServiceSurvivesSIGHUP(t *testing.T) {
	if hasTerminal() {
		t.Skip("a server on a terminal ends with it")
	}
	r := startServer(t, startOf(&fakeNode{}))
	receive(t, r.states)
	if err := syscall.Kill(syscall.Getpid(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	r.signals <- syscall.SIGTERM
	if code := receive(t, r.code); code != 0 {
		t.Errorf("exit code %d: %s", code, r.stderr)
	}
}
