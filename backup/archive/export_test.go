package archive

import "context"

func inDirectory(dir string) Location { return Location{Store: directory{context.Background(), dir}} }

// List and Lock are those of the Location of a directory.
func List(dir string) (*Catalog, error) { return inDirectory(dir).List() }
func Lock(dir string) (*Dir, error)     { return inDirectory(dir).Lock() }
