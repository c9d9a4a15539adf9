package background

// RunUntil runs the tasks that start begins on the system's runtime. When stop is closed, it stops
// them and waits for them.
func RunUntil(stop <-chan struct{}, start func(*Group)) {
	g := NewGroup(System{})
	start(g)
	<-stop
	g.Stop()
	g.Wait()
}
