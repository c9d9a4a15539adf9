package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// listenSilently serves a fakeAdmin whose calls never return, except for the listed ones. waiting is called for each.
func listenSilently(t *testing.T, waiting func(), answered ...string) string {
	return listen(t, func(s *grpc.Server) { adminpb.RegisterAdminServer(s, newFakeAdmin()) },
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			waiting()
			<-stream.Context().Done()
			return stream.Context().Err()
		}),
		grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			for _, method := range answered {
				if strings.HasSuffix(info.FullMethod, "/"+method) {
					return handler(ctx, req)
				}
			}
			waiting()
			<-ctx.Done()
			return nil, ctx.Err()
		}))
}

func TestCtrlCEndsEveryCommandThatWaitsForAServer(t *testing.T) {
	dir := t.TempDir()
	bundle := "debug bundle " + filepath.Join(dir, "bundle.tar.gz")
	for _, line := range []string{
		bundle, "cluster status", "cluster get", "cluster set planner=off", "node drain n1", "range list", "range describe 1",
		"range split k", "range transfer-leader 1 n1", "range move 1 n1 n2", "range merge 1", "job list", "job cancel move-1", "rebalance", "usage", "top",
		"quota list", "quota set /a/ --keys 1", "limit list", "tenant list", "tenant list 1", "tenant remove a", "tenant compact a", "tenant status a",
		"tenant import a --abandon", "follow status", "follow stop", "upgrade status", "upgrade finish",
	} {
		// The server is silent from the first call, or from the command's own.
		for _, answered := range [][]string{nil, {"ServerInfo", "ListNodes"}} {
			signals := make(chan os.Signal, 1)
			endpoint := listenSilently(t, sync.OnceFunc(func() { signals <- os.Interrupt }), answered...)
			var out strings.Builder
			a := &app{stdout: io.Discard, stderr: &out, signals: signals}
			code := make(chan int, 1)
			go func() {
				code <- a.run(append(strings.Fields(line), "--endpoints", endpoint, "--dial-timeout", "1h", "--command-timeout", "1h"))
			}()
			if got := deadline.Receive(t, code); got != exitInterrupted || !strings.Contains(out.String(), "interrupted") {
				t.Errorf("%s, with answers to %v: exit code %d, %q", line, answered, got, out.String())
			}
		}
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("the commands have left %v: %v", files, err)
	}
}

func TestCtrlCEndsACommandThatWaitsForItsInput(t *testing.T) {
	input, typing := io.Pipe()
	defer typing.Close()
	signals := make(chan os.Signal, 1)
	a := &app{stdin: input, stdout: io.Discard, stderr: io.Discard, signals: signals, abandonAfter: time.Millisecond}
	code := make(chan int, 1)
	go func() { code <- a.run([]string{"range", "split", "--keys-file", "-", "--endpoints", ""}) }()
	if _, err := io.WriteString(typing, "/a\n"); err != nil {
		t.Fatal(err)
	}
	signals <- os.Interrupt
	if got := deadline.Receive(t, code); got != exitInterrupted {
		t.Errorf("exit code %d", got)
	}
}

func TestAnInterruptedCommandRemovesItsFilesUntilASecondSignal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		signals, removed, ended := make(chan os.Signal), make(chan bool), make(chan error, 1)
		defer close(removed)
		a := &app{signals: signals, sameSignal: time.Second, abandonAfter: time.Second}
		go func() {
			ended <- a.interruptibly(func(context.Context) error {
				defer a.writingFiles()()
				<-removed
				return nil
			})
		}()
		signals <- os.Interrupt
		signals <- os.Interrupt // Its process group gets it too.
		select {
		case err := <-ended:
			t.Fatalf("abandoned with %v", err)
		case <-time.After(time.Hour):
		}
		signals <- os.Interrupt
		if err := <-ended; err == nil || !strings.Contains(err.Error(), "may remain") {
			t.Errorf("after a second signal: %v", err)
		}
	})
}
