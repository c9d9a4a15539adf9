// Package processes runs servers as processes that are one cluster: real etcd, or
// Hawser, which takes the same flags. A member can be killed, paused, stopped,
// started again, wiped and, in a Network, cut off from others.
//
// It is for programs as well as for tests: a function that does not take a
// testing.TB returns its errors.
package processes
