package provision

import (
	"os"
	"path/filepath"
	"time"

	"phonond/cluster/shared/pki"
)

// legacyHistory starts the history of a secret. Up to 0.3.0: stored directories have none. It records the copies
// that are older than the original as earlier versions, so that the original may replace them.
//
// Only file times show which is older, and editing or copying a file changes them. So a copy's time is trusted only if
// it is within a minute of when the certificate beside it was issued, which shows that the same run wrote both.
func (m *certGenerator) legacyHistory(name, source string) error {
	original, _ := os.Stat(source) // if it is missing, --force creates a new one
	for parent, certFile := range map[string]string{"nodes": "node.crt", "clients": "client.crt"} {
		entries, _ := os.ReadDir(filepath.Join(m.dir, parent)) // what cannot be read proves nothing
		for _, e := range entries {
			dir := filepath.Join(m.dir, parent, e.Name())
			cert, _ := readCertificate(filepath.Join(dir, certFile))
			copied, err := os.Stat(filepath.Join(dir, name))
			if cert == nil || err != nil {
				continue
			}
			fromSameRun := copied.ModTime().Sub(pki.Issued(cert)).Abs() < time.Minute
			if original == nil || fromSameRun && copied.ModTime().Before(original.ModTime()) {
				if err := m.history.observe(name, filepath.Join(dir, name)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
