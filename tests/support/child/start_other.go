//go:build !linux

package child

import "os/exec"

// Start is cmd.Start. Only on Linux does the child end with this process.
func Start(cmd *exec.Cmd) error { return cmd.Start() }
