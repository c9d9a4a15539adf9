// Package child starts the processes of tests and benchmarks, so that none outlives a parent that is killed.
package child

import (
	"os"
	"os/exec"
	"slices"
	"strings"
)

// Run is cmd.Run with Start.
func Run(cmd *exec.Cmd) error {
	if err := Start(cmd); err != nil {
		return err
	}
	return cmd.Wait()
}

// Exited takes the place of cmd.Wait. Once the channel is closed, cmd.ProcessState tells how the child ended.
func Exited(cmd *exec.Cmd) <-chan struct{} {
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = cmd.Wait()
	}()
	return exited
}

// Environ returns this process's environment without the variables that configure a server.
func Environ() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "ETCD_") })
}
