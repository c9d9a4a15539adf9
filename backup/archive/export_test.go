package archive

// List and Lock are those of the Location of a directory.
func List(dir string) (*Catalog, error) { return Location{Store: directory(dir)}.List() }
func Lock(dir string) (*Dir, error)     { return Location{Store: directory(dir)}.Lock() }
