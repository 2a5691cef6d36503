//go:build unix

package console

import (
	"io"
	"net/http"
	"net/url"
	"strings"

	"phonond/scripts/harness/proctest"
)

// site is the HTTPS port of a node.
type site struct {
	*proctest.Node
	web *http.Transport
}

// request returns the response to a user: the body, and the target of a redirect. With a form, it is a POST.
func (s site) request(path, form, user, password string) (string, error) {
	method := http.MethodGet
	if form != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequest(method, "https://"+s.HTTP+path, strings.NewReader(form))
	if err != nil {
		return "", err
	}
	r.SetBasicAuth(user, password)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	reply, err := s.web.RoundTrip(r) // does not follow redirects
	if err != nil {
		return "", err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	to, _ := url.QueryUnescape(reply.Header.Get("Location"))
	return string(body) + to, err
}
