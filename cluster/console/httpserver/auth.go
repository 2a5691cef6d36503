package httpserver

import (
	"net"
	"net/http"
	"net/netip"
	"strconv"
)

// defaultUser is the user of clients that name none.
const defaultUser = "default"

// authorize lets only those in who may see more than the probes, and execute a command, "" for any. The handler finds the user in
// [http.Request.BasicAuth].
func (s *Server) authorize(command string, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, given := r.BasicAuth()
		if !given {
			user = defaultUser
		}
		switch {
		case s.cfg.NeedsCertificate() && !verified(r):
			http.Error(w, "show a client certificate of the authorities in resp.tls.client_ca", http.StatusForbidden)
		case !s.cfg.HasPassword() && !trusted(r):
			http.Error(w, "this node has no password, so only clients on its own machine may see this page: set resp.password", http.StatusForbidden)
		case (given || s.cfg.HasPassword()) && !s.cfg.Login(user, password):
			w.Header().Set("WWW-Authenticate", `Basic realm="phonond", charset="UTF-8"`)
			http.Error(w, "the user and the password are those of the Redis port; if there are no users, the user is default", http.StatusUnauthorized)
		case command != "" && !s.cfg.Allowed(user, command):
			http.Error(w, "user "+strconv.Quote(user)+" needs the right to the command "+command, http.StatusForbidden)
		default:
			r.SetBasicAuth(user, "")
			h.ServeHTTP(w, r)
		}
	})
}

// trusted reports whether a client without a password is on this machine, or has a certificate that was verified.
func trusted(r *http.Request) bool {
	if verified(r) {
		return true
	}
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && peer.Addr().Unmap().IsLoopback() && isLocalHostHeader(r.Host)
}

// verified reports whether the client has shown a certificate that TLS accepts.
func verified(r *http.Request) bool { return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 }

// isLocalHostHeader reports whether a URL with this host was meant for this machine. With any other name, it may come from a
// foreign page in a browser here, whose name was made to point to this machine.
func isLocalHostHeader(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return host == "localhost" || net.ParseIP(host) != nil
}
