package provision

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"phonond/cluster/shared/pki"
)

// keepNewer puts back into the staging directory each installed secret that may be newer than the staged one. It also
// stages the resulting history.
func (in installer) keepNewer(staged string) (warnings []string, err error) {
	offered, errOffered := readHistory(staged)
	installed, errInstalled := readHistory(in.to)
	clusterCA, errCA := digestOf(filepath.Join(staged, "cluster-ca.crt"))
	names, err := secretsIn(staged)
	if err := errors.Join(err, errOffered, errInstalled, errCA); err != nil {
		return nil, err
	}

	// The secrets of another cluster are neither older nor newer, and must not be mixed with these. A CA that
	// this node once had marks an outdated directory instead.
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

	for pair, ca := range keyPairs {
		issued := exists(filepath.Join(staged, pair+".crt")) && !slices.Contains(names, pair+".crt")
		// A certificate is not the operator's own if init has merely retired its CA.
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

// foreign reports whether a certificate chain in certDir leads to none of its CAs in caDir. It is false if either file is
// unusable, which the configuration check reports.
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
