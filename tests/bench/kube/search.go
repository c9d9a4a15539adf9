package kube

import "math"

// precision is the ratio of a failed rate to a sustained one at which the search ends.
const precision = 1.05

// search returns the highest sustained rate, or 0. It doubles or halves a rate whose outcome is
// known until the outcome changes, and then bisects. It does not go below a sixteenth of that rate.
// With an error, it returns the highest rate so far.
func search(rate int, sustained bool, try func(rate int) (bool, error)) (int, error) {
	floor := max(1, rate/16)
	for good, bad := 0, 0; ; {
		if sustained {
			good = rate
		} else {
			bad = rate
		}
		switch {
		case bad == 0:
			rate = 2 * good
		case good == 0:
			rate = bad / 2
		default:
			rate = int(math.Round(math.Sqrt(float64(good) * float64(bad))))
		}
		if rate < floor || rate == good || bad != 0 && float64(bad) <= precision*float64(good) {
			return good, nil
		}
		var err error
		if sustained, err = try(rate); err != nil {
			return good, err
		}
	}
}

// recoverySteps bounds the wait for a system that an overload has left behind.
const recoverySteps = 3

// recovering wraps try for search. After a failed rate it repeats half of the highest sustained one
// until that holds again. Otherwise the deferred work of one overload could fail every step of the
// bisection, and the result would be a step of the doubling.
func recovering(rate int, sustained bool, try func(rate int) (bool, error)) func(int) (bool, error) {
	good := 0
	if sustained {
		good = rate
	}
	return func(rate int) (_ bool, err error) {
		for i := 0; i < recoverySteps && !sustained && good > 1; i++ {
			if sustained, err = try(good / 2); err != nil {
				return false, err
			}
		}
		if sustained, err = try(rate); sustained {
			good = rate
		}
		return sustained, err
	}
}
