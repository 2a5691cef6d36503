package console

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
)

// actionTimeout exceeds the time after which a node gives up on a change, so that its reply can tell the outcome.
const actionTimeout = 15 * time.Second

// action handles a form, and returns what it has done.
type action func(r *request) (done string, err error)

// notApplied is an error that arose before an action changed anything.
type notApplied struct{ error }

func refuse(why string) error { return notApplied{errors.New(why)} }

// outcome is the result of an action. It travels in the address of the page that shows it.
type outcome struct {
	Class, Text string
	AtMs        int64
}

var outcomeParams = []string{"done", "class", "at", "signature"}

// outcomeOf says that nothing was changed only if that is certain.
func outcomeOf(done string, err error) outcome {
	o := outcome{Class: "good", Text: done, AtMs: time.Now().UnixMilli()}
	_, refused := errors.AsType[notApplied](err)
	switch {
	case err == nil:
	case refused, errors.Is(err, client.ErrNotApplied), denied(err), redis.HasErrorPrefix(err, "WRONGTYPE"):
		o.Class = "bad"
		o.Text = "Nothing was changed: " + reason(err)
	case errors.Is(err, client.ErrUnknownOutcome):
		o.Class = "warn"
		o.Text = "Unknown outcome: the change may still take effect, so check before you retry. Cause: " + reason(err)
	default:
		o.Class = "bad"
		o.Text = "Failed: " + reason(err)
	}
	return o
}

// sign keeps a link from making the console report an action that never happened.
func (s *server) sign(q url.Values) string {
	mac := hmac.New(sha256.New, s.secret)
	for _, name := range []string{"done", "class", "at", "key", "name", "db"} {
		mac.Write([]byte(strconv.Quote(q.Get(name))))
	}
	return hex.EncodeToString(mac.Sum(nil)[:12])
}

// outcomeIn returns the outcome in the address of a page, or nil.
func (s *server) outcomeIn(q url.Values) *outcome {
	if !q.Has("done") || !hmac.Equal([]byte(q.Get("signature")), []byte(s.sign(q))) {
		return nil
	}
	at, _ := strconv.ParseInt(q.Get("at"), 10, 64)
	return &outcome{Class: q.Get("class"), Text: q.Get("done"), AtMs: at}
}

// serveAction returns the handler of a form. It redirects back to the form's page, which shows the outcome.
func (s *server) serveAction(do action) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), actionTimeout)
		defer cancel()
		r.Body = http.MaxBytesReader(w, r.Body, 1<<20)
		if err := r.ParseForm(); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		name, _, _ := r.BasicAuth()
		u, err := s.connect(name, r.RemoteAddr) // a dedicated connection, so that the audit log names this browser
		done := ""
		if err == nil {
			defer u.client.Close()
			done, err = do(&request{user: u, ctx: ctx, query: r.Form})
		}
		s.mu.Lock()
		clear(s.cache)
		s.mu.Unlock()
		o := outcomeOf(done, err)
		back := url.Values{"done": {o.Text}, "class": {o.Class}, "at": {strconv.FormatInt(o.AtMs, 10)}}
		for _, name := range []string{"key", "name", "db"} {
			if v := r.Form.Get(name); v != "" {
				back.Set(name, v)
			}
		}
		back.Set("signature", s.sign(back))
		http.Redirect(w, r, r.URL.Path+"?"+back.Encode(), http.StatusSeeOther)
	}
}
