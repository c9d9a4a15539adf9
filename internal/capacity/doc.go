// Package capacity says how many cores and how much memory a node has, and derives default limits from that. It never
// overrides a flag. The packages below it measure how busy the node is, and act on that.
package capacity
