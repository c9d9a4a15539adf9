package forward

// Forward is Follower.write, for the tests, which need a node and so are outside this package.
var Forward = (*Follower).write
