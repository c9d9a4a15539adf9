//go:build !linux

package node

import "time"

func threadTime() (thread int, used time.Duration) { return 0, 0 }
