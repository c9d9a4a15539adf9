package helm

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"filippo.io/age"

	"github.com/hawser-kv/hawser/tests/support/s3server"
)

func testRestoreFromBackup(t *testing.T, c *cluster) {
	bucket := s3server.Fake(t)
	front := &httptest.Server{Listener: must(net.Listen("tcp", gateway+":0"))(t), Config: &http.Server{Handler: bucket}}
	front.Start()
	t.Cleanup(func() { front.CloseClientConnections(); front.Close() })
	identity := must(age.GenerateX25519Identity())(t)
	r := newRelease(t, c, "backups", "auth.enabled=true",
		"backup.url="+bucket.URL("db"), "backup.interval=1s", "backup.recipients={"+identity.Recipient().String()+"}",
		"backup.endpoint="+front.URL, "backup.region=us-east-1", "backup.credentialsSecret=s3",
		"backup.restore.from="+bucket.URL("db"), "backup.restore.identitySecret=age")
	r.createSecret("s3", object{
		"AWS_ACCESS_KEY_ID": s3server.AccessKey, "AWS_SECRET_ACCESS_KEY": s3server.SecretKey,
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_EC2_METADATA_SERVICE_ENDPOINT": front.URL,
	})

	r.step("install with an empty bucket, and without the identity")
	check(t, r.tryUpgrade("backup.restore.allowEmpty=true", "backup.restore.identitySecret="))
	members := r.awaitMembers(3)
	w := startWriter(r, prefix)
	w.verify()
	w.stop()
	last := slices.Max(slices.Collect(maps.Values(w.revisions)))
	await(t, func() error {
		response := must(http.Get("http://" + r.pods()[0].Status.PodIP + ":2381/metrics"))(t)
		defer response.Body.Close()
		line := regexp.MustCompile(`(?m)^hawser_backup_revision .*`).Find(must(io.ReadAll(response.Body))(t))
		_, figure, _ := bytes.Cut(line, []byte(" "))
		if revision, err := strconv.ParseFloat(string(figure), 64); err != nil || int64(revision) < last {
			return fmt.Errorf("revision %d is not backed up: %q", last, line)
		}
		return nil
	})

	r.step("lose every volume, and install again")
	r.uninstall()
	for ordinal := range members {
		r.deleteClaim(ordinal)
	}
	r.createSecret("age", object{"identity": identity.String()})
	r.upgrade()
	wantNoneOf(t, "members", r.awaitMembers(3), members)
	w.findAll(r)
	r.uninstall()
}
