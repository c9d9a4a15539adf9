package planner

import "github.com/hawser-kv/hawser/internal/capacity/load"

// Disks that differ by less than the factor sameCapacity count as equal, so that their members can form sets that share none.
const sameCapacity = 1.15

// setQuotas divides all replicas of the class among the takers, as water fills vessels: to one level, on top of what they hold
// besides. It reports false if they have too little space. A member that should give replicas away gets less, if the others have space for that.
func (c *class) setQuotas() bool {
	c.weights = c.weigh()
	for _, relieve := range []bool{true, false} {
		limits := c.limits(relieve)
		for zoneLimit := c.domain.zoneLimit; zoneLimit <= c.layout.voters; zoneLimit++ {
			c.zoneLimit = zoneLimit
			if c.fill(limits) {
				return true
			}
			if relieve {
				break
			}
		}
	}
	return false
}

// weigh returns the width of each taker's vessel. Bytes follow the size of the disk.
func (c *class) weigh() []float64 {
	weights := make([]float64, len(c.layout.members))
	least, most := c.layout.members[c.takers[0]].Capacity, int64(0)
	for _, n := range c.takers {
		least, most = min(least, c.layout.members[n].Capacity), max(most, c.layout.members[n].Capacity)
	}
	for _, n := range c.takers {
		weights[n] = 1
		if c.measure == byBytes && least > 0 && float64(most) > sameCapacity*float64(least) {
			weights[n] = float64(c.layout.members[n].Capacity) / float64(least)
		}
	}
	return weights
}

// limits returns the most that each taker may hold of the class.
func (c *class) limits(relieve bool) []float64 {
	// A member that is saturated with less load than one that is not even busy is the weaker machine.
	easyLoad := 0.0
	for _, n := range c.takers {
		if m := &c.layout.members[n]; m.Peak < load.Busy {
			easyLoad = max(easyLoad, m.Load)
		}
	}
	limits := make([]float64, len(c.layout.members))
	for _, n := range c.takers {
		m, held := &c.layout.members[n], c.present.held[n]
		switch {
		case c.measure == byBytes && relieve && m.Excess > 0:
			limits[n] = max(held-float64(m.Excess), 0)
		case c.measure == byBytes:
			limits[n] = held + float64(max(m.Room, 0))
		case m.Room <= 0 || c.measure == byLoad && m.Peak >= load.Saturated && m.Load < easyLoad:
			limits[n] = held
		default:
			limits[n] = c.total
		}
		limits[n] = min(limits[n], c.total)
	}
	return limits
}

// fill sets the quotas, and reports whether they add up to all replicas. A zone that would hold more than its limit has a lower level of its own.
func (c *class) fill(limits []float64) bool {
	c.quotas = make([]float64, len(limits))
	byZone, top := make([][]int, len(limits)), 0.0
	for _, n := range c.takers {
		byZone[c.zones[n]] = append(byZone[c.zones[n]], n)
		top = max(top, (c.besides[n]+c.total)/c.weights[n])
	}
	pour := func(members []int, level float64) (sum float64) {
		for _, n := range members {
			c.quotas[n] = min(max(level*c.weights[n]-c.besides[n], 0), limits[n])
			sum += c.quotas[n]
		}
		return sum
	}
	mostInZone := float64(c.zoneLimit) * c.total
	all := func(level float64) (sum float64) {
		for _, members := range byZone {
			sum += min(pour(members, level), mostInZone)
		}
		return sum
	}
	wanted := float64(c.layout.voters) * c.total * (1 - 1e-9)
	if all(top) < wanted {
		return false
	}
	level := levelFor(wanted, top, all)
	for _, members := range byZone {
		if pour(members, level) > mostInZone {
			pour(members, levelFor(mostInZone, level, func(lower float64) float64 { return pour(members, lower) }))
		}
	}
	return true
}

// levelFor returns the level up to top at which a growing volume reaches wanted.
func levelFor(wanted, top float64, volume func(level float64) float64) float64 {
	bottom := 0.0
	for range 48 {
		if middle := (bottom + top) / 2; volume(middle) < wanted {
			bottom = middle
		} else {
			top = middle
		}
	}
	return top
}
