package compat

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// serverBuild is a hawser command that is built from this tree, once in a process.
type serverBuild struct {
	ldflags string

	once sync.Once
	dir  string
	err  error
}

// The values of Server.LargeDeleteKeys.
const (
	shippedDeleteKeys = 4096
	lowDeleteKeys     = 2
	noLargeDeletes    = math.MaxInt
)

var (
	lowThresholdBuild = serverBuild{ldflags: fmt.Sprint("-w -X github.com/hawser-kv/hawser/cmd/node.wideDeleteKeys=", lowDeleteKeys)}
	shippedBuild      = serverBuild{ldflags: "-w"}
)

// HawserBinary returns the path of the hawser command: $HAWSER_BINARY, or a build of this tree
// for which a delete of three keys is a large delete, so that small tests reach that code.
func HawserBinary(t testing.TB) string {
	t.Helper()
	if path := os.Getenv("HAWSER_BINARY"); path != "" {
		return path
	}
	return lowThresholdBuild.path(t)
}

// ShippedBinary returns the path of the hawser command with the thresholds that users get:
// $HAWSER_SHIPPED_BINARY, $HAWSER_BINARY, or a build of this tree.
func ShippedBinary(t testing.TB) string {
	t.Helper()
	if path := cmp.Or(os.Getenv("HAWSER_SHIPPED_BINARY"), os.Getenv("HAWSER_BINARY")); path != "" {
		return path
	}
	return shippedBuild.path(t)
}

// hawserBinaryDeleteKeys returns the threshold of HawserBinary. That is the shipped one if ShippedBinary is the same file.
func hawserBinaryDeleteKeys() int {
	path := os.Getenv("HAWSER_BINARY")
	if path != "" && path == cmp.Or(os.Getenv("HAWSER_SHIPPED_BINARY"), path) {
		return shippedDeleteKeys
	}
	return lowDeleteKeys
}

// RemoveHawserBinary removes what HawserBinary and ShippedBinary built. It is for TestMain, after all tests.
func RemoveHawserBinary() {
	for _, dir := range []string{lowThresholdBuild.dir, shippedBuild.dir} {
		if dir != "" {
			os.RemoveAll(dir)
		}
	}
}

func (b *serverBuild) path(t testing.TB) string {
	t.Helper()
	b.once.Do(func() {
		if b.dir, b.err = os.MkdirTemp("", "hawser-compat-"); b.err != nil {
			return
		}
		args := []string{"build", "-o", b.dir, "-ldflags", b.ldflags}
		if raceDetector {
			args = append(args, "-race")
		}
		out, err := exec.Command("go", append(args, "github.com/hawser-kv/hawser/cmd/hawser")...).CombinedOutput()
		if err != nil {
			b.err = fmt.Errorf("go build ./cmd/hawser: %w\n%s", err, out)
		}
	})
	if b.err != nil {
		t.Fatal(b.err)
	}
	return filepath.Join(b.dir, "hawser")
}
