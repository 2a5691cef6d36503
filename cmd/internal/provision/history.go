package provision

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"phonond/cluster/shared/atomicfile"
	"phonond/cluster/shared/input"
	"phonond/cmd/internal/cmdline"
)

const (
	historyFile    = "secrets.json"
	historyVersion = 1
)

// history lists, by file name, the digests of the versions that a secret has had, oldest first.
//
// A secret, such as the password file, is copied from the top of init's directory to each node's directory, and from
// there to the node's machine. An operator may rotate it in any of these places, and a later run must not overwrite it
// with an older version. File times cannot tell which is older, because copying loses them. So each place keeps a
// history, and [history.accept] compares those of the source and the destination.
type history map[string][]string

type storedHistory struct {
	Version int     `json:"version"`
	Files   history `json:"files"`
}

// readHistory returns the history in a directory. It is empty if release 0.3.0 wrote the directory.
func readHistory(dir string) (history, error) {
	path := filepath.Join(dir, historyFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return history{}, nil
	}
	if err != nil {
		return nil, err
	}
	var stored storedHistory
	if json.Unmarshal(input.Text(data), &stored) != nil || stored.Version != historyVersion || stored.Files == nil {
		return nil, fmt.Errorf("%s is damaged, or from a later release: restore or delete it", path)
	}
	return stored.Files, nil
}

func (h history) write(dir string) error {
	data, err := json.MarshalIndent(storedHistory{Version: historyVersion, Files: h}, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, historyFile), append(data, '\n'))
}

// digestOf identifies the content of a file, apart from what editors change unasked. It is "" for a missing file.
func digestOf(path string) (string, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	text := bytes.ReplaceAll(input.Text(data), []byte("\r\n"), []byte("\n"))
	sum := sha256.Sum256(bytes.TrimRight(text, "\n"))
	return hex.EncodeToString(sum[:]), err
}

// observe makes the file at path, if it exists, the latest version of a secret.
func (h history) observe(name, path string) error {
	digest, err := digestOf(path)
	if err == nil && digest != "" && digest != h.latest(name) {
		h[name] = append(h[name], digest)
	}
	return err
}

// observeCopy is observe for a node's directory. There, an earlier version is a stale file and not an undone
// rotation, so it is not recorded. It returns the versions up to that of the file.
func (h history) observeCopy(name, path string) ([]string, error) {
	digest, err := digestOf(path)
	if at := slices.Index(h[name], digest); at >= 0 && digest != h.latest(name) {
		return h[name][:at+1], err
	}
	err = h.observe(name, path)
	return h[name], err
}

func (h history) latest(name string) string {
	if len(h[name]) == 0 {
		return ""
	}
	return h[name][len(h[name])-1]
}

// count returns how often a secret has had a version. Undoing a rotation repeats one.
func (h history) count(name, digest string) (n int) {
	for _, d := range h[name] {
		if d == digest {
			n++
		}
	}
	return n
}

// errBothChanged is returned when keeping a secret would drop one rotation, and replacing it might undo another.
var errBothChanged = errors.New("two versions of a secret conflict")

// accept reports whether the latest version in offered may replace the file at path, whose history is h. If so, it
// updates h. A version is newer only if the destination has not been given it before, and if it descends from the
// one that is there.
func (h history) accept(offered history, name, path string, forced bool) (bool, error) {
	present, err := digestOf(path)
	if err != nil {
		return false, err
	}
	next := offered.latest(name)
	// The counts are compared because undoing a rotation repeats a version, which the destination must get again.
	unseen := offered.count(name, next) > h.count(name, next)
	switch {
	case forced || present == "" || unseen && slices.Contains(offered[name], present):
		h[name] = offered[name]
		return true, nil
	case unseen && (len(offered[name]) > 1 || len(h[name]) > 0): // otherwise nothing shows that the source has changed
		// The source has a new version, but the destination holds one that the source never had.
		return false, errBothChanged
	}
	// The source offers nothing new, so a file that differs is kept.
	return present == next, nil
}

// keyPairs maps the certificates that every run issues anew to the files with their CAs.
var keyPairs = map[string]string{"node": "cluster-ca.crt", "resp": "clients-ca.crt", "client": "clients-ca.crt"}

// secretsIn returns the relative paths of the files below dir, except those that every run generates.
func secretsIn(dir string) ([]string, error) {
	generated := append([]string{historyFile, ctlFile}, generatedConfigs...)
	for pair, ca := range keyPairs {
		// The operator may have a client.crt for another purpose, such as a mirror.
		if pair != "client" || exists(filepath.Join(dir, ca)) && !foreign(dir, pair, dir) {
			generated = append(generated, pair+".crt", pair+".key")
		}
	}
	names, err := filesIn(dir)
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(generated, name) }), err
}

// checkReplace returns an error if --replace names a file that is not in the history.
func (h history) checkReplace(names []string) error {
	for _, name := range names {
		if h[name] == nil {
			return cmdline.UsageError{Err: fmt.Errorf("--replace: there is no secret file %s", name)}
		}
	}
	return nil
}
