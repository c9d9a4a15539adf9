package rangepb

// Turn says when the replica at a place of the descriptor stands for election if all are
// woken at once: 0 is first. It differs from range to range, so that the leaders of many
// ranges are spread over the nodes (but see TurnAfter). Learners never stand, and come after all voters.
func (d *RangeDescriptor) Turn(place int) int {
	voters, rank := 0, 0
	for i, r := range d.Replicas {
		if !r.GetLearner() {
			voters++
		}
		if i < place && r.GetLearner() == d.Replicas[place].GetLearner() {
			rank++
		}
	}
	if d.Replicas[place].GetLearner() {
		return voters + rank
	}
	return (rank + voters - int(d.RangeId%uint64(voters))) % voters
}

// TurnAfter is Turn, except that a voter on the node first comes before all others.
func (d *RangeDescriptor) TurnAfter(first uint64, place int) int {
	turn := d.Turn(place)
	for i, r := range d.Replicas {
		switch {
		case r.GetNodeId() != first || r.GetLearner():
		case i == place:
			return 0
		case d.Turn(i) > turn:
			return turn + 1
		}
	}
	return turn
}
