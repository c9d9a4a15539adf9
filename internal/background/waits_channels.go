package background

// Closed reports whether a channel on which nothing is sent is closed. It does not wait.
func Closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Wake wakes the receiver of a channel that has room for one element. It does not wait.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
