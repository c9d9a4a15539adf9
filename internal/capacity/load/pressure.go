package load

// MaxPressure is the write pressure at which a node accepts no more writes from clients. The
// engine measures pressure, and replicas throttle by it.
const MaxPressure = 16
