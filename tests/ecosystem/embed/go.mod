// A program outside Hawser. .ci/embed copies it, and adds Hawser and the other requirements.
module example.com/outside

go 1.26.0

require (
	go.etcd.io/etcd/server/v3 v3.7.3
	k8s.io/apiserver v0.37.2
)
