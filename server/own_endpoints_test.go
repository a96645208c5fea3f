package server

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestEndpointsFollowANameAndOutlastTheNameServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:7300")}
		second := []netip.AddrPort{netip.MustParseAddrPort("10.0.0.2:7300")}
		answers := [][]netip.AddrPort{first, second}
		e := ownEndpoints{
			members: func() []string { return []string{"n1:7300"} },
			lookup: func(context.Context, string) ([]netip.AddrPort, error) {
				if len(answers) == 0 {
					return nil, errors.New("no name server")
				}
				answer := answers[0]
				answers = answers[1:]
				return answer, nil
			},
		}
		go e.run(t.Context())
		for n, want := range [][]netip.AddrPort{first, second, second} {
			e.update(t.Context())
			if got := e.get(); !slices.Equal(got, want) {
				t.Errorf("%v after %d intervals, want %v", got, n, want)
			}
			time.Sleep(resolveInterval + time.Second)
		}
	})
}
