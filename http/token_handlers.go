package http

import (
	nethttp "net/http"
	"strings"

	"github.com/gorilla/mux"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/node"
)

// bearerToken returns the token in the header Authorization, or "".
func bearerToken(r *nethttp.Request) auth.Secret {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if strings.EqualFold(scheme, "Bearer") {
		return auth.Secret(strings.TrimSpace(token))
	}
	return ""
}

func (h *handler) authenticate(r *nethttp.Request, route string, token auth.Secret) (node.Caller, error) {
	sent := node.Credentials{Token: token}
	if r.TLS != nil {
		sent.Chain = r.TLS.PeerCertificates
	}
	caller := node.Caller{Address: h.sourceAddress(r), UserAgent: r.UserAgent(), Call: route}
	return h.node.Authenticate(r.Context(), caller, sent, !isWrite(r))
}

// loggedPath returns the path of a request for the log.
// It omits the ID of a token, because a user may send the secret in its place by mistake.
func loggedPath(r *nethttp.Request) string {
	if strings.HasPrefix(r.URL.Path, api.PathTokens+"/") {
		return api.PathTokens + "/{id}"
	}
	return r.URL.EscapedPath()
}

func (h *handler) createToken(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	var body api.CreateTokenRequest
	if err := h.decodeBody(w, r, &body); err != nil {
		return err
	}

	created, err := h.node.CreateToken(r.Context(), w.caller, body)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusCreated, created)
}

func (h *handler) revokeToken(w *response, r *nethttp.Request) error {
	if err := refuseHeaders(r, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	return w.respond(h.node.RevokeToken(r.Context(), w.caller, mux.Vars(r)["id"]))
}
