package http

import (
	"cmp"
	nethttp "net/http"

	"github.com/musterhq/muster/http/consul"
)

// serveConsul responds to a request to Consul's API, with the authentication and the limits of all
// other requests.
func (h *handler) serveConsul(w *response, r *nethttp.Request, rt consul.Route) {
	handle := func(w *response, r *nethttp.Request) (err error) {
		var body []byte
		if rt.HasBody {
			if body, err = w.readBody(r); err != nil {
				return err
			}
		}
		result, err := rt.Serve(r, w.caller, body, w.Header())
		if err == nil {
			w.writeConsul(result)
		}
		return err
	}
	served := route{name: rt.Name, method: rt.Method(), path: rt.Path(), maxBody: maxBody, handle: handle}
	token := cmp.Or(rt.Token(r), bearerToken(r))
	if err := h.serve(w, r, served, token); err != nil {
		w.writeConsul(consul.ResponseFor(h.problemOf(w, r, err)))
	}
}

func (w *response) writeConsul(result consul.Response) {
	if len(result.Body) == 0 {
		w.WriteHeader(result.Status)
	} else {
		w.writeBody(result.Status, result.ContentType, result.Body)
	}
}
