package provision

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"phonond/cluster/shared/pki"
)

// keepNewer keeps an installation from undoing what the operator has changed on this machine, such as a rotated
// password. If an installed file may be newer than the staged one, keepNewer copies it over the staged one, and returns
// a warning. It also stages the resulting [history].
func (in installer) keepNewer(staged string) (warnings []string, err error) {
	offered, errOffered := readHistory(staged)
	installed, errInstalled := readHistory(in.to)
	clusterCA, errCA := digestOf(filepath.Join(staged, "cluster-ca.crt"))
	names, err := secretsIn(staged)
	if err := errors.Join(err, errOffered, errInstalled, errCA); err != nil {
		return nil, err
	}

	// With --force, the machine may be moving to another cluster. All secrets are then replaced, because those of two
	// clusters must not be mixed. The sign is that neither side's CA has signed the other's node certificate. An
	// outdated directory from before a CA rotation looks the same, but its CA is in this machine's history.
	unknownCA := installed.count("cluster-ca.crt", clusterCA) == 0
	otherCluster := in.force && foreign(staged, "node", in.to) && foreign(in.to, "node", staged) && unknownCA
	var kept []string
	for _, name := range names {
		forced := otherCluster || slices.Contains(in.replace, name)
		if forced {
			err = offered.observe(name, filepath.Join(staged, name))
		} else {
			offered[name], err = offered.observeCopy(name, filepath.Join(staged, name))
		}
		if err != nil {
			return nil, err
		}

		path := filepath.Join(in.to, name)
		text := fmt.Sprintf("%s, which differs from init's: if it is current, copy it to init's directory and rerun init; if not, add --replace %s",
			path, name)
		ok, err := installed.accept(offered, name, path, forced)
		switch {
		case errors.Is(err, errBothChanged):
			return nil, fmt.Errorf("nothing was changed, because %w. Check %s", err, text)
		case err != nil:
			return nil, err
		case !ok:
			kept = append(kept, name)
			warnings = append(warnings, "kept "+text)
		}
	}

	// The certificates that init issues are new in every run, so they have no history, and normally replace the
	// installed ones. The exception is an installed certificate that the operator has obtained from another CA.
	for pair, ca := range keyPairs {
		issued := exists(filepath.Join(staged, pair+".crt")) && !slices.Contains(names, pair+".crt")
		// That the staged CA has not signed the installed certificate is not enough, because init's CA may have been
		// rotated. It is the operator's own if its CA file was kept above, or if the installed CA has not signed it.
		own := slices.Contains(kept, ca) || foreign(in.to, pair, in.to)
		if issued && own && !in.force && foreign(in.to, pair, staged) && !in.renewsOwn(staged, pair) {
			kept = append(kept, pair+".crt", pair+".key")
			warnings = append(warnings, fmt.Sprintf(
				"kept %s.crt, which is from another CA: renew it there, or replace it with --force",
				filepath.Join(in.to, pair)))
		}
	}

	for _, name := range kept {
		err = errors.Join(err, copyFile(filepath.Join(staged, name), filepath.Join(in.to, name)))
	}
	return warnings, errors.Join(err, offered.checkReplace(in.replace), installed.write(staged))
}

// renewsOwn reports whether a staged certificate is the operator's own, and no older than the installed one.
func (in installer) renewsOwn(staged, pair string) bool {
	old, _ := readCertificate(filepath.Join(in.to, pair+".crt"))
	next, _ := readCertificate(filepath.Join(staged, pair+".crt"))
	return old != nil && next != nil && !next.NotBefore.Before(old.NotBefore) && foreign(staged, pair, staged)
}

// foreign reports whether a certificate is from another CA: no certificate in certDir/PAIR.crt was signed by one in the
// matching CA file of caDir (see [keyPairs]). It is false if either file is unusable, which the configuration check
// reports.
func foreign(certDir, pair, caDir string) bool {
	chain, _ := readCertificates(filepath.Join(certDir, pair+".crt"))
	cas, _ := readCertificates(filepath.Join(caDir, keyPairs[pair]))
	for _, cert := range chain {
		for _, ca := range cas {
			if pki.IssuedBy(cert, ca) {
				return false
			}
		}
	}
	return len(chain) > 0 && len(cas) > 0
}
