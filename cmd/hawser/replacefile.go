package main

import (
	"os"
	"path/filepath"
)

// replaceFile replaces the file at path only with one that write has finished, and that is durable.
func replaceFile(path string, write func(part *os.File) error) error {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	part, err := os.CreateTemp(dir.Name(), filepath.Base(path)+".part")
	if err != nil {
		return err
	}
	defer os.Remove(part.Name()) // It fails after the rename.
	defer part.Close()
	if err := write(part); err != nil {
		return err
	}
	if err := part.Sync(); err != nil {
		return err
	}
	if err := os.Rename(part.Name(), path); err != nil {
		return err
	}
	return dir.Sync()
}
