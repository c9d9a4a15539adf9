// Package guest tests the Debian package, the images and the pods where users run them: under systemd,
// podman and a kubelet, in a Debian guest of qemu. `make guest` runs it.
//
// Each test is a stage. It starts from a saved machine that has just booted, and runs the manual's commands there.
// The guest has one emulated CPU and no network device, and sees one directory of the test as /host. Its
// clock counts instructions, so a slow or busy host causes no timeouts in it.
package guest
