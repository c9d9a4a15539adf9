package guest

import "testing"

// loadImage loads the image under the name that the manual's `docker build` gives it. podman stands in for docker.
func (s *stage) loadImage() {
	s.t.Helper()
	s.run(s.block("reference/install", "podman load")+`docker() { podman "$@"; }`, "")
}

func TestImages(t *testing.T) {
	const ready = "curl -sf 127.0.0.1:2379/readyz"
	s := newStage(t)
	s.loadImage()

	start := s.block("reference/install", "docker run")
	s.run(start, "")
	s.await(ready, "ok")
	s.run("ps -o uid= -C hawser; curl -s 127.0.0.1:2379/metrics | grep ^hawser_memory_limit_bytes", `^\s*65532\n\S+ 5.36870912e\+08`)
	s.run(s.block("reference/install", "docker exec"), "OK")
	s.run("docker stop hawser; docker inspect -f '{{.State.ExitCode}}' hawser; docker rm hawser", "\n0\n")

	// etcd's variables, and then its command, on the same volume.
	const again = "docker run -d --rm --name hawser --network host -v hawser:/var/lib/hawser "
	for _, invocation := range []string{
		"-e ETCD_ADVERTISE_CLIENT_URLS=http://etcd:2379 hawser:local",
		"hawser:local /usr/local/bin/etcd --data-dir /var/lib/hawser/data --advertise-client-urls http://etcd:2379 --listen-client-urls http://0.0.0.0:2379",
	} {
		s.run(again+invocation, "")
		s.await(ready, "ok")
		s.run(`curl -s 127.0.0.1:2379/v3/{cluster/member/list,kv/range} -d '{"key":"`+encode("greeting")+`"}'; docker stop hawser`,
			"http://etcd:2379.*"+encode("hello"))
	}

	// What is written for etcd's image needs root for a host's directory, and runs any program by its name.
	s.run(`image=$(podman load -q -i dist/*-amd64-etcd.oci.tar | cut -d' ' -f3); mkdir -m 700 /srv/etcd
		docker run -d --name etcd --network host -v /srv/etcd:/etcd-data $image /usr/local/bin/etcd --name s1 --data-dir /etcd-data`, "")
	s.await(ready, "ok")
	s.run("docker run --rm --network host $image etcdctl member list; ls /srv/etcd", "started, s1,.*\n.+\n")
}

func TestCompose(t *testing.T) {
	const compose = "podman compose -f packaging/compose.yaml "
	s := newStage(t)
	s.loadImage()
	s.run("systemctl start podman.socket\n"+s.block("reference/install", "compose.yaml up"), `(.*started, n\d, ){3}`)
	s.run(compose+"exec n1 etcdctl put kept three", "OK")

	get := `/v3/kv/range -d '{"key":"` + encode("kept") + `"}'`
	s.run("podman kill hawser-n1-1", "")
	s.await("curl -sf 127.0.0.1:22379"+get, encode("three"))

	// New containers get other addresses.
	s.run(compose+"down; "+compose+"up -d", "")
	s.await("curl -sf 127.0.0.1:{2379,22379,32379}"+get, "(.*"+encode("three")+"){3}")
}
