//go:build unix

package console

import (
	"errors"
	"fmt"
	"html"
	"regexp"
	"slices"
	"strings"

	"phonond/scripts/harness/proctest"
)

// secret begins the names that the users of app:* must not find.
const secret = "classified"

// planted are the ends of those names. The workload has the lock, which a client waits for.
var planted = []string{"lock", "forced", "reason", "resource", "letter", "unclaimed", "prefix", "rule", "channel"}

// plantSecrets leaves the names wherever the console might show one.
func plantSecrets(node *proctest.Node) error {
	conn, err := node.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	const worker = " worker-3 SESSION worker-3@east"
	var token int64
	for _, command := range []string{
		"ACL SETUSER other on nopass ~@-rule* &@-channel +@read",
		"PHONON.PLACE PREFIX @-prefix east",
		"LOCK.ACQUIRE @-forced worker-3 3600000", "LOCK.FORCE @-forced TOKEN REASON @-reason",
		"REF.ACQUIRE @-resource" + worker,
		"SET @-unclaimed 7", "REF.ACQUIRE @-unclaimed" + worker, "REF.RELEASE @-unclaimed worker-3 DEFER",
		"REF.ACQUIRE @-letter" + worker, "SET @-letter 7", "REF.RELEASE @-letter worker-3 DEFER",
		"REF.CLAIM @-letter" + worker, "REF.FAIL @-letter TOKEN rejected MAXATTEMPTS 1",
	} {
		reply, err := conn.Must(strings.Fields(strings.NewReplacer("@-", secret+"-", "TOKEN", fmt.Sprint(token)).Replace(command))...)
		switch {
		case err != nil:
			return err
		case strings.HasPrefix(command, "LOCK.ACQUIRE"):
			token = reply.Elems[0].Int
		case strings.HasPrefix(command, "REF.CLAIM"):
			token = reply.Elems[2].Int
		}
	}
	return nil
}

// checkSecrets walks the HTTP port as restricted users, who must find no secret. That the operator finds them all shows
// that the walk reaches them.
func checkSecrets(console site) error {
	found, err := walk(console, "default", password)
	errs := []error{err}
	for _, name := range planted {
		if found[name] == "" {
			errs = append(errs, fmt.Errorf("no page shows the secret %s to the operator", name))
		}
	}
	for _, user := range []string{"app", "app-viewer", "prometheus"} {
		found, err := walk(console, user, guestPassword)
		errs = append(errs, err)
		for name, path := range found {
			errs = append(errs, fmt.Errorf("%s shows the secret %s to the user %s", path, name, user))
		}
	}
	return errors.Join(errs...)
}

var (
	secretName = regexp.MustCompile(secret + `-(\w+)`)
	pageLink   = regexp.MustCompile(`href="(/[^"#]*)"`)
	linkValue  = regexp.MustCompile(`=[^&]*`)
)

// walk requests every route, and follows a few links of each form. It returns a path that shows each secret.
func walk(console site, user, password string) (found map[string]string, _ error) {
	const linksPerForm = 3
	paths := []string{
		"/locks?by=wanted", "/locks?by=waited", "/locks?from=50", "/locks?match=" + secret[:5], "/locks?match=*",
		"/locks?match=spy", "/holder?name=spy", "/holder?name=scheduler&held=50", "/records?state=dead",
		"/records?state=failing", "/records?prefix=" + secret[:5], "/hour?events=15",
		"/metrics", "/targets", "/livez", "/servez", "/readyz", "/debug/pprof/goroutine?debug=2",
	}
	for _, p := range permissions {
		if p.form == "" {
			paths = append(paths, p.path)
		}
	}
	found = map[string]string{}
	followed := map[string]int{}
	for i := 0; i < len(paths); i++ {
		page, err := console.request(paths[i], "", user, password)
		if err != nil {
			return nil, err
		}
		for _, m := range secretName.FindAllStringSubmatch(page, -1) {
			found[m[1]] = paths[i]
		}
		for _, m := range pageLink.FindAllStringSubmatch(page, -1) {
			link := html.UnescapeString(m[1])
			if form := linkValue.ReplaceAllString(link, ""); followed[form] < linksPerForm && !slices.Contains(paths, link) {
				followed[form]++
				paths = append(paths, link)
			}
		}
	}
	return found, nil
}
