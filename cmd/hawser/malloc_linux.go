//go:build cgo

package main

/*
#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#ifdef __GLIBC__
// It runs before Go starts the threads that would each get an arena.
__attribute__((constructor)) static void tune_malloc(void) {
	const char *tunables = getenv("GLIBC_TUNABLES");
	if (tunables && (strstr(tunables, "malloc.arena_max") || strstr(tunables, "_threshold"))) return;
	// What is freed in one arena is of no use to the others, and goroutines change threads.
	long cores = sysconf(_SC_NPROCESSORS_ONLN);
	if (!getenv("MALLOC_ARENA_MAX")) mallopt(M_ARENA_MAX, cores > 16 ? cores / 4 : 4);
	// glibc would raise this threshold whenever a memtable is freed, and take the next from an
	// arena, where it is cleared and so resident at once, and stays resident when it is freed.
	if (!getenv("MALLOC_MMAP_THRESHOLD_")) mallopt(M_MMAP_THRESHOLD, 2 << 20);
	if (!getenv("MALLOC_TRIM_THRESHOLD_")) mallopt(M_TRIM_THRESHOLD, 2 << 20);
}

static void trim_malloc(void) { malloc_trim(0); }
#else
static void trim_malloc(void) {}
#endif
*/
import "C"

// trimMalloc returns the free pages of C's heap, where Pebble's cache is, to the system.
func trimMalloc() { C.trim_malloc() }
