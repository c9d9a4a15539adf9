//go:build !linux

package node

func isInMemory(string) bool { return false }
