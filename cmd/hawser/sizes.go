package main

// sizeText prints bytes with two or more digits of their largest unit. humanize.IBytes would round
// to two digits, which hides small differences between nodes.
func sizeText(bytes uint64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
	for len(units) > 1 && bytes >= 10<<10 {
		bytes, units = bytes>>10, units[1:]
	}
	return decimal(bytes) + " " + units[0]
}
