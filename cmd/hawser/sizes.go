package main

// sizeText prints bytes with two or more digits of their largest unit. humanize.IBytes would round
// to two digits, which hides small differences between nodes.
func sizeText(bytes uint64) string {
	n, unit := inBinaryUnit(bytes, "PiB", func(n uint64) bool { return n >= 10<<10 })
	return decimal(n) + " " + unit
}

// exactSizeText uses the largest unit that loses nothing, so that parseByteSize reads it back.
func exactSizeText(bytes uint64) string {
	n, unit := inBinaryUnit(bytes, "TiB", func(n uint64) bool { return n != 0 && n%1024 == 0 })
	if unit == "B" {
		unit = ""
	}
	return decimal(n) + unit
}

// inBinaryUnit moves on to the next unit, up to largest, while larger accepts the number.
func inBinaryUnit(n uint64, largest string, larger func(uint64) bool) (uint64, string) {
	for _, unit := range []string{"B", "KiB", "MiB", "GiB", "TiB"} {
		if unit == largest || !larger(n) {
			return n, unit
		}
		n >>= 10
	}
	return n, "PiB"
}
