package node

import "syscall"

// diskReadBytes returns what the process has read from disks, past the page cache.
func diskReadBytes() (_ int64, known bool) {
	const blockBytes = 512
	var usage syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return int64(usage.Inblock) * blockBytes, err == nil
}
