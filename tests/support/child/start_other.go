//go:build !linux

package child

import (
	"errors"
	"os/exec"
)

// Start is cmd.Start. Only on Linux does the child end with this process.
func Start(cmd *exec.Cmd) error { return cmd.Start() }

// StartIn fails, because only Linux has namespaces.
func StartIn(*exec.Cmd, func() error) error { return errors.ErrUnsupported }
