package silence

// Hello is the first message on a connection to a peer port without TLS (range/peernet/hello.go).
type Hello struct {
	Magic             [8]byte
	Purpose           uint8
	Secure            bool
	Cluster, From, To uint64
	Session           [16]byte
	Carrier           uint64
}

// CarriesSession reports whether the connection opens or resumes a session.
func (h Hello) CarriesSession() bool {
	const open, resume = 2, 3
	return h.Purpose == open || h.Purpose == resume && h.Carrier > 0
}
