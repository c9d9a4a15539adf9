package node

import "github.com/hawser-kv/hawser/background"

// BalanceLeaders starts to move leaders, for a core whose tasks are not started. moved, which may
// be nil, hears the result of each move that evens out the nodes. stop waits for the step in
// progress.
func (c *Core) BalanceLeaders(moved func(error)) (stop func()) {
	g := background.NewGroup(background.System{})
	c.Leaders.StartObserved(g, moved)
	return func() {
		g.Stop()
		g.Wait()
	}
}

// Leave runs Leaders.Leave in the background, and calls done when no other node takes more. After
// stop it begins nothing new.
func (c *Core) Leave(done func()) (stop func()) {
	g := background.NewGroup(background.System{})
	g.Go(func(t *background.Task) {
		if c.Leaders.Leave(t) {
			c.cfg.Router.After(0, done)
		}
	})
	return func() {
		g.Stop()
		g.Wait()
	}
}
