// Package child starts and supervises the processes of tests and benchmarks, so that none outlives a parent that is killed.
//
// The module tests/ecosystem/kube/etcd has a symbolic link to this folder, so import nothing from this repository.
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

// Environ returns this process's environment without the variables that configure a server.
func Environ() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "ETCD_") })
}
