package api

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
)

func TestErrorsNameTheProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		forbidding := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }
		for name, test := range map[string]struct {
			proxy, node string
			named       bool
		}{
			"down":              {unreachable(t), "http://n1:7300", true},
			"silent":            {serve(t, silent).url, "http://n1:7300", true},
			"forbidden":         {serve(t, forbidding).url, "http://n1:7300", true},
			"forbidden tunnel":  {serve(t, forbidding).url, "https://n1:7300", true},
			"error of the node": {serve(t, failing(CodeNoLeader, NotApplied)).url, "http://n1:7300", false},
		} {
			proxy := &url.URL{Scheme: "http", Host: strings.TrimPrefix(test.proxy, "http://"), User: url.UserPassword("u", "secret")}
			c := client(t, test.node)
			c.base.Proxy = http.ProxyURL(proxy)
			_, err := Do(t.Context(), c, ListServices(Query{}))
			if err == nil || strings.Contains(err.Error(), "proxy "+proxy.Host) != test.named || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: got %v, want an error without the password that names the proxy: %t", name, err, test.named)
			}
		}
	})
}
