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
	"sync"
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

// subjectParams name what a page shows.
var subjectParams = []string{"key", "name", "db", "generation"}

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
	for _, name := range append([]string{"done", "class", "at"}, subjectParams...) {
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

// submissionTTL is how long a repeated submission of a form gets the outcome of the first.
const submissionTTL = time.Minute

// submission is the hash of a user, a path and a form, which includes the nonce that it was rendered with.
type submission [sha256.Size]byte

// once calls do unless the same form has just been submitted, as by a double click. The browser shows only the reply
// to the last submission, which must therefore report what the first has done.
func (s *server) once(user string, r *http.Request, do func() outcome) outcome {
	if !r.Form.Has("nonce") {
		return do()
	}
	id := submission(sha256.Sum256([]byte(user + " " + r.URL.Path + "?" + r.Form.Encode())))
	s.mu.Lock()
	first := s.submitted[id]
	if first == nil {
		first = sync.OnceValue(do)
		s.submitted[id] = first
		time.AfterFunc(submissionTTL, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.submitted, id)
		})
	}
	s.mu.Unlock()
	return first()
}

// perform runs an action to its end, even if the browser disconnects, as it does before it submits a form again.
func (s *server) perform(user string, r *http.Request, do action) outcome {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), actionTimeout)
	defer cancel()
	u, err := s.connect(user, r.RemoteAddr) // a dedicated connection, so that the audit log names this browser
	if err != nil {
		return outcomeOf("", notApplied{err})
	}
	defer u.client.Close()
	o := outcomeOf(do(&request{user: u, ctx: ctx, query: r.Form}))
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.cache)
	return o
}

// serveAction returns the handler of a page's forms. It redirects to a page that shows the outcome.
func (s *server) serveAction(p page) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, 1<<20)
		if err := r.ParseForm(); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		user, _, _ := r.BasicAuth()
		o := s.once(user, r, func() outcome { return s.perform(user, r, p.act) })
		path := p.then
		back := url.Values{"done": {o.Text}, "class": {o.Class}, "at": {strconv.FormatInt(o.AtMs, 10)}}
		if path == "" || o.Class != "good" {
			path = r.URL.Path
			for _, name := range subjectParams {
				if v := r.Form.Get(name); v != "" {
					back.Set(name, v)
				}
			}
		}
		back.Set("signature", s.sign(back))
		http.Redirect(w, r, path+"?"+back.Encode(), http.StatusSeeOther)
	}
}
