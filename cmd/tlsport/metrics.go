package tlsport

import (
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Collect exports when the certificates in use expire, and which files are rejected.
func Collect(files []*adminpb.TLSFile, out logging.Samples) {
	for _, f := range files {
		if f.ExpiresUnixMs != 0 {
			out.Gauge("hawser_certificate_expiration_timestamp_seconds", "Unix time at which the certificate in the file of each flag expires.", float64(f.ExpiresUnixMs/1000), "flag", f.Flag)
		}
		out.Gauge("hawser_tls_file_rejected", "1 while the server keeps an earlier content of the file of each flag.", float64(min(len(f.Rejected), 1)), "flag", f.Flag)
	}
}
