package node

// WritePressure says how far the engine is behind its writes, from 0 to engine.MaxPressure.
func (c *Core) WritePressure() int { return c.engine.Pressure() }
