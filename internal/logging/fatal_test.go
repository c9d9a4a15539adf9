package logging

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"
)

func TestExitReportsOnceWhateverOtherHooksDo(t *testing.T) {
	const childEnv = "HAWSER_TEST_FATAL"
	for name, other := range map[string]func(error){
		"returns": func(error) {},
		"blocks":  func(error) { select {} },
		"panics":  func(error) { panic("bug") },
		"exits":   func(error) { Fatal(errors.New("second")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if os.Getenv(childEnv) != "" {
				OnFatal(other)
				OnFatal(func(cause error) { fmt.Print(cause) })
				OnFatal(func(error) { fmt.Print("removed") })()
				Fatal(errors.New("not enabled"))
				EnableFatal()
				Fatal(errors.New("cause"))
				t.Fatal("Exit returned")
			}
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.timeout=1m", "-test.run=^"+t.Name()+"$")
			child.Env = append(os.Environ(), childEnv+"=1")
			if out, err := child.Output(); child.ProcessState.ExitCode() != 1 || string(out) != "cause" {
				t.Errorf("%v: %q", err, out)
			}
		})
	}
}
