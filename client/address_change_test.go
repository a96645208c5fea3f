package client

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// watchWithRoutes returns a watch for which the name of a node is the list of its source addresses.
func watchWithRoutes(nodes func() []string, isLocal bool) addressWatch {
	return addressWatch{
		nodes:   nodes,
		isLocal: func(context.Context, string) bool { return isLocal },
		routesTo: func(_ context.Context, node string) (sources []netip.Addr, complete bool) {
			for source := range strings.FieldsSeq(node) {
				sources = append(sources, netip.MustParseAddr(source))
			}
			return sources, len(sources) > 0
		},
		find: func(context.Context) (string, error) {
			for source := range strings.FieldsSeq(strings.Join(nodes(), " ")) {
				if source != "127.0.0.1" {
					return source, nil
				}
			}
			return "", errors.New("no route")
		},
	}
}

func TestOnlyALastingNewRouteChangesTheAddress(t *testing.T) {
	const old, next, ipv6 = "192.0.2.7", "192.0.2.8", "2001:db8::7"
	for name, test := range map[string]struct {
		routes   []string
		briefly  bool // for 7 s of each minute
		keepsOld bool // the machine still has the old address
		want     string
	}{
		"new address":            {routes: []string{next}, want: next},
		"new route":              {routes: []string{next}, keepsOld: true, want: next},
		"node on this machine":   {routes: []string{"127.0.0.1", next}, want: next},
		"first interface lost":   {routes: []string{"", ipv6}, want: ipv6},
		"first route missing":    {routes: []string{"", ipv6}, keepsOld: true},
		"no route":               {routes: []string{""}},
		"two interfaces":         {routes: []string{old, ipv6}, keepsOld: true},
		"another order from DNS": {routes: []string{ipv6 + " " + old}, keepsOld: true},
		"interface restarts":     {routes: []string{next}, briefly: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			nodes := func() []string {
				if test.briefly && time.Now().Second() < 53 {
					return []string{old}
				}
				return test.routes
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			if got, _ := watchWithRoutes(nodes, test.keepsOld).awaitChange(ctx, old); got != test.want {
				t.Errorf("%s: got %q, want %q", name, got, test.want)
			}
		})
	}
}
