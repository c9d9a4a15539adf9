package mvcc

import "syscall"

// inLargePages asks for pages of 2 MiB. With pages of 4 KiB the first write to each took a
// twentieth of a put's CPU until the region was full. The system may not do it.
func inLargePages(b []byte) { _ = syscall.Madvise(b, syscall.MADV_HUGEPAGE) }

// discard returns the pages of b to the system. They stay mapped.
func discard(b []byte) { _ = syscall.Madvise(b, syscall.MADV_DONTNEED) }
