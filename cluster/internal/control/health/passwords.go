package health

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// PasswordDigests returns the value of [NodeReport.Passwords]. Like the hashes of ACL users, the digests are for
// other nodes: a client could test guesses against them.
func PasswordDigests(clusterID string, passwords []string) []string {
	digests := []string{}
	for _, password := range passwords {
		mac := hmac.New(sha256.New, []byte(clusterID))
		// A line of a password file is accepted with and without its spaces.
		mac.Write([]byte(strings.TrimSpace(password)))
		digests = append(digests, hex.EncodeToString(mac.Sum(nil)))
	}
	slices.Sort(digests)
	return slices.Compact(digests)
}

// PasswordWarnings says how the nodes that report their passwords disagree on them.
func (reports NodeReports) PasswordWarnings() (list []string) {
	var with, without []string
	accepting := map[string][]string{} // nodes by digest
	for _, node := range slices.Sorted(maps.Keys(reports)) {
		digests := reports[node].Passwords
		if len(digests) > 0 {
			with = append(with, node)
		} else if digests != nil {
			without = append(without, node)
		}
		for _, digest := range digests {
			accepting[digest] = append(accepting[digest], node)
		}
	}

	var differences []string
	format := "no password is accepted by all nodes (%s): give them the same resp.password"
	for _, nodes := range accepting {
		others := slices.DeleteFunc(slices.Clone(with), func(node string) bool { return slices.Contains(nodes, node) })
		if len(others) == 0 {
			format = "%s: finish the rotation of resp.password"
			continue
		}
		differences = append(differences, fmt.Sprintf("a password is accepted by %s, but not by %s",
			strings.Join(nodes, ", "), strings.Join(others, ", ")))
	}
	if len(differences) > 0 {
		slices.Sort(differences)
		list = append(list, fmt.Sprintf(format, strings.Join(slices.Compact(differences), "; ")))
	}
	if len(with) > 0 && len(without) > 0 {
		list = append(list, fmt.Sprintf("resp.password is set on %s, but not on %s",
			strings.Join(with, ", "), strings.Join(without, ", ")))
	}
	return list
}
