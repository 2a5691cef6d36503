package httpserver

import (
	"net"
	"net/http"
	"net/netip"
	"strconv"

	"phonond/redisproto"
)

// defaultUser is the user of requests without credentials.
const defaultUser = "default"

// authorize admits only authenticated requests whose user may run command. An empty command requires no
// permission. h finds the user in [http.Request.BasicAuth].
func (s *Server) authorize(command string, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, given := r.BasicAuth()
		if !given {
			user = defaultUser
		}
		switch {
		case s.cfg.NeedsCertificate && !verified(r):
			http.Error(w, "a client certificate signed by a CA in resp.tls.client_ca is required", http.StatusForbidden)
		case !s.cfg.Accounts.HasPassword() && !trusted(r):
			http.Error(w, "this node has no password, so only local clients may view this page: set resp.password",
				http.StatusForbidden)
		case r.TLS == nil && !s.cfg.PublicPlaintext && isPublic(r): // before a browser asks for the password
			http.Error(w, redisproto.PlaintextRefusal, http.StatusForbidden)
		case (given || s.cfg.Accounts.HasPassword()) && !s.cfg.Accounts.Authenticate(user, password):
			w.Header().Set("WWW-Authenticate", `Basic realm="phonond", charset="UTF-8"`)
			http.Error(w, "log in with the credentials of the Redis port; without ACL users, the user name is default",
				http.StatusUnauthorized)
		case command != "" && !s.cfg.Accounts.MayRun(user, command):
			http.Error(w, "user "+strconv.Quote(user)+" needs permission for the command "+command,
				http.StatusForbidden)
		default:
			r.SetBasicAuth(user, "")
			h.ServeHTTP(w, r)
		}
	})
}

// trusted reports whether a client without a password is local or has a verified certificate.
func trusted(r *http.Request) bool {
	return verified(r) || peerOf(r).IsLoopback() && isLocalHostHeader(r.Host)
}

func isPublic(r *http.Request) bool {
	return redisproto.IsPublicPeer(r.Context().Value(http.LocalAddrContextKey).(net.Addr), peerOf(r))
}

// peerOf returns the client's IP address. It is zero if the client has none.
func peerOf(r *http.Request) netip.Addr {
	peer, _ := netip.ParseAddrPort(r.RemoteAddr)
	return peer.Addr().Unmap()
}

// verified reports whether the client presented a certificate that passed verification.
func verified(r *http.Request) bool { return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 }

// isLocalHostHeader reports whether a Host header is localhost or an IP address. Any other name may indicate
// DNS rebinding by a foreign page in a local browser.
func isLocalHostHeader(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return host == "localhost" || net.ParseIP(host) != nil
}
