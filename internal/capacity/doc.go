// Package capacity says what a node has and how busy it is, and derives limits from that.
//
//   - What it has: cgroup.go, machine.go, memory.go, and the limits of disk space in space*.go.
//   - How busy it is: monitor*.go and load*.go. shortage*.go recognises the errors of exhausted resources.
//   - What follows: cycles (batching.go), rests of background work (workbudget.go), short send buffers
//     (sendlimit*.go), and the size at which ranges split (rangesize.go).
//   - What it has had: voters.go and starts.go.
//
// It must never override a flag, delay a lone request, wait for another node, or take distance for load or a
// shortage for corruption.
package capacity
