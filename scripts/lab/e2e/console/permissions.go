//go:build unix

package console

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"phonond/scripts/harness/proctest"
)

// permissions lists the commands that a user must be allowed for each page and action, as documented in the
// manual. Entries with a form are actions.
var permissions = []struct{ path, form, commands string }{
	{
		"/", "",
		"phonon.status phonon.members phonon.groups phonon.regions phonon.history phonon.place|list phonon.mirror|status lock.stats lock.deadlocks ref.list ref.pending",
	},
	{"/node?name=east-1", "", "phonon.status phonon.members phonon.groups phonon.history"},
	{"/group?name=east", "", "phonon.groups"},
	{"/hour", "", "phonon.history"},
	{"/hour.json", "", "phonon.history"},
	{"/charts.json", "", "phonon.history"},
	{"/leave?name=east-1", "", "phonon.node|leave"},
	{"/moves", "", "phonon.place|list phonon.status"},
	{"/locks", "", "lock.top lock.deadlocks"},
	{"/locks?match=job", "", "lock.list lock.top"},
	{"/lock?key=job%3A7", "", "lock.info lock.audit"},
	{"/holder?name=worker-3", "", "lock.top session.list ref.held"},
	{"/sessions", "", "session.list"},
	{"/references", "", "ref.list ref.pending"},
	{"/resource?name=totals", "", "ref.info"},
	{"/records", "", "ref.records"},
	{"/record?name=totals&generation=1", "", "ref.inspect"},
	{"/lock", "key=job%3A7&token=1&reason=a+test", "lock.force"},
	{"/group", "name=nothing&node=east-1", "phonon.transfer-leader"},
	{"/node", "name=nothing", "phonon.groups phonon.transfer-leader"},
	{"/leave", "name=nothing", "phonon.node|leave"},
	{"/moves", "of=keys&do=go+on", "phonon.place|resume"},
	{"/moves", "of=replicas&do=go+on", "phonon.node|resume"},
}

// checkPermissions requests each page and action as two users: one with exactly the listed permissions, who
// must be accepted, and one without any, who must get NOPERM.
func checkPermissions(node *proctest.Node) error {
	admin, err := node.Dial()
	if err != nil {
		return err
	}
	defer admin.Close()
	var errs []error
	for i, r := range permissions {
		for _, may := range []bool{true, false} {
			user := fmt.Sprintf("reader-%d-%t", i, may)
			rule := []string{"ACL", "SETUSER", user, "on", ">" + guestPassword, "~*", "&*", "+ping"}
			if may {
				for c := range strings.FieldsSeq(r.commands) {
					rule = append(rule, "+"+c)
				}
			}
			if _, err := admin.Must(rule...); err != nil {
				return err
			}
			said, err := request("http://"+node.HTTP+r.path, r.form, user)
			if err != nil {
				return err
			}
			if refused := strings.Contains(said, "NOPERM"); refused == may {
				errs = append(errs, fmt.Errorf("%s %s: unexpected response for a user with permissions %q: %.300s",
					r.path, r.form, strings.Join(rule[8:], " "), said))
			}
		}
	}
	return errors.Join(errs...)
}

// request returns the console's response to a user: the body, and the redirect target after an action.
func request(address, form, user string) (string, error) {
	method := http.MethodGet
	if form != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequest(method, address, strings.NewReader(form))
	if err != nil {
		return "", err
	}
	r.SetBasicAuth(user, guestPassword)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	reply, err := http.DefaultTransport.RoundTrip(r) // does not follow redirects
	if err != nil {
		return "", err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	to, _ := url.QueryUnescape(reply.Header.Get("Location"))
	return string(body) + to, err
}
