// Package crash runs the hawser binary as a child process on a real file system
// and does to it what happens to servers: SIGKILL under load, clean stops,
// damaged and foreign data directories, damage found while running, full disks.
// What clients were told is recorded and checked with tests/support/history. Three of them as
// one cluster are killed, stopped and paused, too, and so is an etcd, to know that the
// tests ask for nothing that etcd does not give. Other faults last: the healthy ranges are
// then checked while nodes stay down, a range has no quorum, or links stay cut.
//
// HAWSER_CRASH_WIDE sets how often it is killed around a large delete,
// HAWSER_CRASH_KILLS sets how often the server is killed (make crash) and
// HAWSER_CRASH_FAULTS how often something happens to a cluster;
// HAWSER_CRASH_SEED replays the choices of the clients, though not the timing of
// processes; HAWSER_BINARY is the server to test.
package crash
