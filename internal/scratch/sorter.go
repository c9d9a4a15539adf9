package scratch

// DefaultSortBytes is the memory budget of a Sorter.
const DefaultSortBytes = 24 << 20

// Sorter sorts key-value records by key in bounded memory, with files in a Space. It uses a second
// goroutine, except beside a server.
type Sorter struct {
	sorter *MergeSorter
	// added and addedBytes count all records.
	added, addedBytes int64
}

// NewSorter returns an empty sorter that uses about budget bytes of memory.
func NewSorter(space Space, budget int) *Sorter {
	cfg := MergeSortConfig{MemoryBytes: budget, Require: space.Require, Create: space.createRunFile, Go: Inline}
	if !space.BesideServer {
		cfg.Go = func(write func()) { go write() }
	}
	return &Sorter{sorter: NewMergeSorter(cfg)}
}

// Add copies a record into the sorter.
func (s *Sorter) Add(key, value []byte) error {
	s.added++
	s.addedBytes += int64(len(key) + len(value))
	return s.sorter.Add(key, value)
}

// MeanBytes returns the mean size of a key and its value.
func (s *Sorter) MeanBytes() int64 { return s.addedBytes / max(s.added, 1) }

// Each visits all records in key order. The arguments of visit are valid during the call. Nothing
// may be added afterwards.
func (s *Sorter) Each(visit func(key, value []byte) error) error { return s.sorter.Each(visit) }

// Close frees the sorter's memory and disk space. It may be called again.
func (s *Sorter) Close() error { return s.sorter.Close() }

func (s Space) createRunFile() (RunFile, error) {
	file, err := s.Open()
	if err != nil {
		return nil, err // not a nil *File in an interface
	}
	return file, nil
}
